#!/usr/bin/env bash
# Installs the package as users do, from a packed tarball and from a git URL. Then uses it through import, require(),
# TypeScript and the command line, runs the README's example twice, and tests custom plugins. Runs on the current
# Node.js and on the newest release that npm offers.
#
# The package comes from a fresh clone, so it contains only committed changes.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
here=$root/test/package
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
[ -z "$(git -C "$root" status --porcelain)" ] || echo 'note: changes that are not committed are not in the package that is checked'

install () { npm install --silent --no-audit --no-fund "$@"; }
project () { mkdir -p "$work/$1" && cd "$work/$1" && printf '{ "private": true }\n' > package.json; }

echo '== packed from a fresh clone'
git clone --quiet "$root" "$work/clone"
cd "$work/clone"
npm pack --silent --pack-destination "$work" > /dev/null
tarball=$(echo "$work"/coterie-*.tgz)

echo '== installed from the tarball'
project user
install "$tarball"
cp "$here"/user/* .
node extract-example.mjs "$root/README.md" > readme-example.mjs

# The newest release, as a binary that npm has for this platform.
project newest
install "node-$(node -p 'process.platform + "-" + process.arch')"
newest=$work/newest/node_modules/.bin/node

cd "$work/user"
for node in "$(command -v node)" "$newest"; do
  echo "== Node.js $("$node" --version): import, require, the example of the README twice, the command line, services"
  "$node" import.mjs
  "$node" require.cjs
  rm -rf data
  for run in first second; do
    answer=$("$node" readme-example.mjs)
    [ "$answer" = hello ] || { echo "the $run run of the README's example printed: $answer"; exit 1; }
  done
  "$node" node_modules/coterie/dist/store/cli/main.js --help > /dev/null
  "$node" service.mjs
  "$node" rooms.mjs
done
npx coterie --help > /dev/null

echo '== TypeScript, strict, without skipLibCheck'
install typescript@"$(node -p "require('$root/package.json').devDependencies.typescript")"
npx tsc -p tsconfig.json
npx tsc -p tsconfig.bundler.json

echo "== custom plugins: storage engines, a transport, a detector, a placement"
project plugins
npm pkg set type=module
version () { echo "$1@$(node -p "require('$root/package.json').devDependencies['$1']")"; }
install "$tarball" abstract-level "$(version typescript)" "$(version libsql)" "$(version lmdb)"
install --ignore-scripts rocksdb@5
cp "$here"/plugins/*.ts "$here"/plugins/tsconfig.json .
# Copies the example adapters, as a user would.
cp -r node_modules/coterie/examples/engines .
npx tsc
wc -l ./*.ts engines/*.ts
node --test built/*.js

echo '== the adapters, with Keyv and Express, while a node is killed'
project adapters
cp "$here"/adapters/* .
# @keyv/test-suite depends on sqlite3, but does not use it.
install --ignore-scripts "$tarball"
npx vitest run
"$root"/node_modules/typescript-native/bin/tsc --noEmit --strict --module nodenext types.mts

# npm then installs the development dependencies, too, and builds.
echo '== installed from a git address, with the newest Node.js'
project git
PATH="$(dirname "$newest"):$PATH" install "git+file://$work/clone"
cp "$here/user/import.mjs" .
node import.mjs
diff <(cd "$work/user/node_modules/coterie" && find . -type f | sort) <(cd node_modules/coterie && find . -type f | sort)

echo 'the package installs, compiles and runs'
