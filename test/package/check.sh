#!/usr/bin/env bash
# Installs the package as users do, with the manual's own commands, and uses it outside the checkout.
#
#     check.sh          installs the tarball with npm. CI runs this.
#     check.sh --all    also installs with the newest npm, pnpm and Yarn and from a git URL, and runs the package on Bun,
#                       on Deno and with third-party packages. It ends with portable-clone.sh.
#
# The package comes from a fresh clone, so it contains only committed changes.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
here=$root/test/package
work=$(mktemp -d)
clone=$work/clone
manual=store/docs/operations/deploy.md
trap 'wait; rm -rf "$work"' EXIT
[[ $* =~ ^(--all)?$ ]] || { echo 'usage: check.sh [--all]' >&2; exit 2; }

# The third-party packages of package.json are installed here once. The projects inside this folder can import them.
tools=$work/tools
newest_tsc=$root/node_modules/typescript-native/bin/tsc

quiet=(--loglevel=error --no-audit --no-fund --prefer-offline)
install () { npm install "${quiet[@]}" "$@" > /dev/null; }
project () { mkdir -p "$1" && cd "$1" && printf '{ "private": true, "type": "module" }\n' > package.json; }
step () { echo "== [${SECONDS} s] $*"; }

# Runs a command with the newest releases of the package managers.
newest () { PATH="$work/newest/node_modules/.bin:$PATH" "$@"; }

# Runs the command of a page of the manual that starts with the given words. Only its placeholders are replaced.
as_documented () {
  local line log
  line=$(node "$here/extract-command.mjs" "$clone/$1" "$2")
  line=${line//'/path/to/clone'/'"$clone"'}
  line=${line//'/path/to/coterie-VERSION.tgz'/'"$tarball"'}
  log=$(newest eval "$line" 2>&1) || { printf '%s\n%s failed\n' "$log" "$line"; return 1; }
}

# Runs the README's program twice. The arguments are the command that runs Node.js.
check_readme () {
  cp "$here"/user/* .
  node extract-example.mjs "$clone/README.md" > readme-example.mjs
  for run in first second; do
    answer=$("$@" readme-example.mjs)
    [ "$answer" = "[ { key: 'users/ada', value: { name: 'Ada', age: 36 } } ]" ] ||
      { echo "the $run run of the README's example printed: $answer"; exit 1; }
  done
}

# What needs no other package: the README's program, import, require(), the command line, the page, services and
# both kinds of index.
check_basics () {
  check_readme node
  node import.mjs
  node require.cjs
  node --no-experimental-require-module require.cjs
  npx coterie --help > /dev/null
  node service.mjs
  node rooms.mjs
  node query.mjs
  node declared-index.mjs
  node --test-reporter spec cli.test.mjs
}

check_tarball () {
  step 'from the tarball alone'
  project "$work/alone"
  as_documented "$manual" 'npm install /'
  check_basics
  node --test-reporter spec missing-engines.test.mjs

  step 'the newest TypeScript, strict, without skipLibCheck'
  "$newest_tsc" -p tsconfig.json
  "$newest_tsc" -p tsconfig.bundler.json
}

pack () {
  step "packing a fresh clone with npm $(newest npm --version)"
  cd "$clone"
  as_documented "$manual" 'npm pack'
  tarball=$(echo "$clone"/coterie-*.tgz)
}

[ -z "$(git -C "$root" status --porcelain)" ] || echo 'note: changes that are not committed are not in the package that is checked'
git clone --quiet "$root" "$clone"

if [ $# -eq 0 ]; then
  ln -s "$root/node_modules" "$clone/node_modules"
  pack
  check_tarball
  step 'the package installs, compiles and runs'
  exit
fi

mkdir "$tools"

step 'installing the newest npm, pnpm and Yarn'
project "$work/newest"
npm install --silent --no-audit --no-fund --ignore-scripts npm@latest pnpm@latest @yarnpkg/cli-dist@latest
# pnpm and Yarn use npm's registry, and keep their caches here.
registry=$(npm config get registry)
export pnpm_config_registry=$registry pnpm_config_store_dir=$work/pnpm-store
export YARN_NPM_REGISTRY_SERVER=$registry YARN_GLOBAL_FOLDER=$work/yarn-cache YARN_ENABLE_TELEMETRY=0

# npm installs the development dependencies too, and builds. That is the slowest step, so it runs in the background.
(
  project "$work/git"
  as_documented README.md 'npm install'
) &
git_install=$!
diff <(node "$here/extract-command.mjs" "$clone/README.md" 'npm install') \
  <(node "$here/extract-command.mjs" "$clone/$manual" 'npm install --allow-git')

pack

step "with pnpm $(newest pnpm --version)"
project "$work/pnpm"
as_documented "$manual" 'pnpm add'
check_readme node
newest pnpm exec coterie --help > /dev/null
node query.mjs
node declared-index.mjs

step "with Yarn $(newest yarn --version), in its default mode"
project "$work/yarn"
as_documented "$manual" 'yarn add'
[ -f .pnp.cjs ] || { echo "Yarn did not use Plug'n'Play"; exit 1; }
newest check_readme yarn node
newest yarn coterie --help > /dev/null
newest yarn node require.cjs
newest yarn node query.mjs
newest yarn node declared-index.mjs
for name in cli files missing-engines; do newest yarn node --test-reporter spec "$name.test.mjs"; done

check_tarball

# The manual states these versions.
step 'the oldest TypeScript, Bun and Deno'
project "$work/others"
install --ignore-scripts "$tarball" typescript@5.6 bun@1.5 deno@2.9
cp "$here"/user/* .
node_modules/.bin/tsc -p tsconfig.json
node --test-reporter spec runtimes.test.mjs

step 'installing the third-party packages'
cp "$here"/package.json "$here"/package-lock.json "$tools"
cd "$tools"
# With scripts, npm would compile sqlite3 for many minutes. @keyv/test-suite depends on it, but does not use it.
npm ci "${quiet[@]}" --ignore-scripts > /dev/null

step 'with other packages: bundlers, tsx, Jest, libraries for Level, engines, and the adapters while a node is killed'
project "$tools/packed"
cp -r "$work/alone/node_modules" .
cp "$here"/user/*.[cm]js "$here"/adapters/* .
for name in bundles thread level-libraries engines; do node --test-reporter spec "$name.test.mjs"; done
"$tools"/node_modules/.bin/jest --resetModules --testRegex '\.jest\.cjs$' --testTimeout 300000 --cacheDirectory "$work/jest"
"$tools"/node_modules/.bin/vitest run adapters
"$newest_tsc" --ignoreConfig --noEmit --strict --module nodenext types.mts

step 'custom plugins: storage engines, a transport, a detector, a placement'
project "$tools/packed/plugins"
cp "$here"/plugins/*.ts "$here"/plugins/tsconfig.json .
# Copies the example adapters, as a user would.
cp -r ../node_modules/coterie/examples/engines .
sed 's#\.\./\.\./\.\./examples/#./#' "$here"/plugins/engines.ts > engines.ts
"$tools"/node_modules/.bin/tsc
node --test built/*.js

wait "$git_install"
PATH="$work/newest/node_modules/.bin:$PATH"
step 'from a git URL'
cd "$work/git"
# The files are the same, so the checks with other packages need no second run.
diff -r "$work/alone/node_modules/coterie" node_modules/coterie
check_basics

step 'a clone as on Windows'
"$here/portable-clone.sh"

step 'the package installs, compiles and runs'
