/** Tests that `readRecords` refuses an oversized record of any shape within a small heap, and accepts the largest. */
import { execFile } from 'node:child_process'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

const MIB = 1024 * 1024

/** A file that consists of a start, a part that is repeated so many times, and an end. */
type Shape = readonly [start: string, part: string, times: number, end: string]

const PROGRAM = `
  import { readRecords } from '${pathToFileURL('dist/store/bulk/reader.js').href}'
  async function* bytesOf([start, part, times, end]) {
    yield Buffer.from(start)
    for (let left = times; left > 0; left -= 8192) yield Buffer.from(part.repeat(Math.min(left, 8192)))
    yield Buffer.from(end)
  }
  for (const [name, shape] of JSON.parse(process.argv[1])) {
    try {
      for await (const { value } of readRecords(bytesOf(shape), { defaultKey: '\${#}' })) console.log(name, value.length)
    } catch (error) {
      console.log(name, error.code, /too large|larger than|the limit is/.test(error.message) || error.message)
    }
  }`

async function outcomes(shapes: Readonly<Record<string, Shape>>): Promise<string[]> {
  const args = [
    '--max-old-space-size=160',
    '--input-type=module',
    '-e',
    PROGRAM,
    JSON.stringify(Object.entries(shapes))
  ]
  return (await promisify(execFile)(process.execPath, args)).stdout.trimEnd().split('\n')
}

test('oversized records are refused', async () => {
  const shapes: Record<string, Shape> = {
    wrapper: ['{"users": [', '{ "id": 17, "age": 36 }, ', 8 * MIB, '{}]}'],
    objects: ['{"a":[', '{},', 5 * MIB, '{}]}'],
    nesting: ['[{"a":', '[', 100 * MIB, ''],
    string: ['{"key":"a","value":"', '€', 45 * MIB, '"}'],
    cell: ['key,value\na,', '€', 100 * MIB, '\n'],
    quote: ['key\tvalue\na\t"', 'text\n', 100 * MIB, ''],
    cells: ['key,value\n', 'ab,', 5 * MIB, '\n'],
    header: ['', 'ab,', 100 * MIB, '\n']
  }
  expect(await outcomes(shapes)).toEqual(Object.keys(shapes).map(name => `${name} STORE_INVALID_INPUT true`))
})

test('the largest values are accepted', async () => {
  const shapes: Record<string, Shape> = {
    escapes: ['{"key":"a","value":"', '\\u0000', 8 * MIB, '"}'],
    base64: ['{"key":"a","valueEncoding":"base64","value":"', 'AAAA', Math.floor((8 * MIB) / 3), 'AAA="}'],
    quotes: ['key,value\na,"', '""', 8 * MIB, '"\n']
  }
  expect(await outcomes(shapes)).toEqual(Object.keys(shapes).map(name => `${name} ${8 * MIB}`))
})
