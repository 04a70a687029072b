#!/usr/bin/env bash
# Installs the package as users do, from a packed tarball and from a git URL, and uses it outside the checkout. The
# tarball runs on the current Node.js, on Bun and on Deno, and the git install on the newest Node.js that npm offers.
#
# The package comes from a fresh clone, so it contains only committed changes.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
here=$root/test/package
work=$(mktemp -d)
trap 'wait; rm -rf "$work"' EXIT
[ -z "$(git -C "$root" status --porcelain)" ] || echo 'note: changes that are not committed are not in the package that is checked'

# The third-party packages of package.json are installed here once. The projects inside this folder can import them.
tools=$work/tools
newest_tsc=$root/node_modules/typescript-native/bin/tsc

quiet=(--loglevel=error --no-audit --no-fund --prefer-offline)
install () { npm install "${quiet[@]}" "$@" > /dev/null; }
project () { mkdir -p "$1" && cd "$1" && printf '{ "private": true, "type": "module" }\n' > package.json; }
step () { echo "== [${SECONDS} s] $*"; }

# What needs no other package: import, require(), the README's example twice, the command line, the page and services.
check_basics () {
  cp "$here"/user/* .
  node import.mjs
  node require.cjs
  node --no-experimental-require-module require.cjs
  node extract-example.mjs "$root/README.md" > readme-example.mjs
  for run in first second; do
    answer=$(node readme-example.mjs)
    [ "$answer" = invoiced ] || { echo "the $run run of the README's example printed: $answer"; exit 1; }
  done
  npx coterie --help > /dev/null
  node service.mjs
  node rooms.mjs
  node --test-reporter spec cli.test.mjs
}

git clone --quiet "$root" "$work/clone"
mkdir "$tools"

# npm installs the development dependencies too, and builds. That is the slowest step, so it runs in the background.
(
  # The newest release, as a binary that npm has for this platform.
  project "$work/newest"
  npm install --silent --no-audit --no-fund "node-$(node -p 'process.platform + "-" + process.arch')"
  project "$work/git"
  PATH="$work/newest/node_modules/.bin:$PATH" install "git+file://$work/clone"
) &
git_install=$!

step 'packing a fresh clone'
cd "$work/clone"
npm pack --silent --pack-destination "$work" > /dev/null
tarball=$(echo "$work"/coterie-*.tgz)

step "from the tarball alone, on Node.js $(node --version)"
project "$work/alone"
install "$tarball"
check_basics
node --test-reporter spec missing-engines.test.mjs

step 'the newest TypeScript, strict, without skipLibCheck'
"$newest_tsc" -p tsconfig.json
"$newest_tsc" -p tsconfig.bundler.json

# The manual states these versions.
step 'the oldest TypeScript, Bun and Deno'
project "$work/others"
install --ignore-scripts "$tarball" typescript@5.4 @types/node@20 bun@1.5 deno@2.9
cp "$here"/user/* .
node_modules/.bin/tsc -p tsconfig.json
node --test-reporter spec runtimes.test.mjs

step 'installing the third-party packages'
cp "$here"/package.json "$here"/package-lock.json "$tools"
cd "$tools"
# With scripts, npm would compile rocksdb and sqlite3 for many minutes. @keyv/test-suite does not use its sqlite3.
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
step "from a git URL, on Node.js $(node --version)"
cd "$work/git"
# The files are the same, so the checks with other packages need no second run.
diff -r "$work/alone/node_modules/coterie" node_modules/coterie
check_basics

step 'the package installs, compiles and runs'
