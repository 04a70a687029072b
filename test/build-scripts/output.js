/** How the steps of the build write their files. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'

/** Rolldown's `minify` for readable code. One character outside Latin-1 would double the memory that its text takes. */
export const ASCII_ONLY = { compress: false, mangle: false, codegen: { removeWhitespace: false, asciiOnly: true } }

/** A build may run beside tests that are loading its files, so unchanged ones are not rewritten. */
export function writeIfChanged(file, text) {
  mkdirSync(dirname(file), { recursive: true })
  if (!existsSync(file) || readFileSync(file, 'utf8') !== text) writeFileSync(file, text)
}
