/** Tests how `coterie import` reads quotation marks, line breaks and short rows in CSV and TSV. */
import { Readable } from 'node:stream'
import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { type InputOptions, readRecords } from '../../../../store/index.ts'

type Rows = readonly (readonly string[])[]

const HEAD_BYTES = 64 * 1024

/** Adds a blank second line that fills the part of a file that the reader buffers. */
const padded = (file: string): string => file.replace('\n', `\n${' '.repeat(HEAD_BYTES)}\n`)

/** Feeds the text after the buffered part in chunks of three bytes. */
async function read(file: string, options: InputOptions = {}): Promise<{ rows: string[][]; notes: string[] }> {
  const chunks = [file.slice(0, HEAD_BYTES), ...(file.slice(HEAD_BYTES).match(/.{1,3}/gs) ?? [])].map(text =>
    Buffer.from(text)
  )
  const result = { rows: [] as string[][], notes: [] as string[] }
  const note = (text: string): number => result.notes.push(text)
  for await (const { value } of readRecords(Readable.from(chunks), { key: '${#}', ...options, note }))
    result.rows.push(Object.values(JSON.parse(value.toString()) as Record<string, string>))
  return { ...result, notes: result.notes.filter(text => !text.includes('is used as the header')) }
}

const quote = (cell: string): string => `"${cell.replaceAll('"', '""')}"`
const tsv = (rows: Rows): string => ['id\tname\tstock', ...rows.map(row => row.join('\t')), ''].join('\n')
const rowsOf = (...lines: string[]): Rows => lines.map(line => line.split('|'))

describe('TSV without quoting', () => {
  test.each([
    ['closes rows later', rowsOf('1|"Hinge|40', '2|Washer|900', '3|Pipe 12"|7')],
    ['closes in another column', rowsOf('1|Hinge|"40', '2"|Washer|900')],
    ['closes in another column of the only other row', rowsOf('a|Hinge|"many', 'b|Pipe 12"|few')],
    ['closes in the same row', rowsOf('1|"Hinge|12"')],
    ['closes inside a cell', rowsOf('1|"Hinge|40', '2|5" nail|900')],
    ['is never closed', rowsOf('1|"Hinge|40', '2|Washer|900')],
    ['is in the last row', rowsOf('1|Hinge|40', '2|Washer|"900')],
    ['closes beside an inch mark', rowsOf('1|"Hinge|40', '2|Pipe 12"|7" long')],
    ['is a ditto mark', rowsOf('1|"|40', '2|"|900')]
  ])('keeps every row if an opening quotation mark %s', async (_name, rows) => {
    expect(await read(tsv(rows))).toEqual({ rows, notes: [expect.stringMatching(/quotation mark as text.* line \d/)] })
    expect((await read(padded(tsv(rows)))).rows).toEqual(rows)
  })

  test('the quoting option overrides the detection', async () => {
    const rows = rowsOf('1|"Hinge|40', '2|Pipe 12"|7', '3|"Bolt"|1')
    expect(await read(tsv(rows), { quoting: false })).toEqual({ rows, notes: [] })
    expect(await read(tsv(rows), { quoting: true })).toEqual({
      rows: rowsOf('1|Hinge\t40\n2\tPipe 12|7', '3|Bolt|1'),
      notes: []
    })
  })
})

describe('quoted cells', () => {
  test.each(['a\tb', 'a\nb', 'a\tb\tc\nd', 'a\r\n\r\nb\r', '"a"'])('keep %j in TSV', async cell => {
    expect(await read(tsv([['1', quote(cell), '7']]))).toEqual({ rows: [['1', cell, '7']], notes: [] })
  })

  test.each([
    ['a short row among them', tsv(rowsOf('1|"Hinge|40', '2|Washer', '3|Pipe 12"|7'))],
    ['an indented line', 'id\ttext\n1\t"all:\n\tcc\n\tld"\n'],
    ['a long row among them', tsv(rowsOf('1|"Hinge|40', '2|Washer|900|9', '3|Pipe 12"|7'))],
    ['a line that starts unlike the rows', tsv(rowsOf('1|"a|b', 'c|d"|7'))],
    ['commas', 'id,name,stock\n1,"Hinge,40\n2,Pipe 12",7\n']
  ])('are reported if they may be rows, with %s', async (_name, file) => {
    const { rows, notes } = await read(file)
    expect(rows).toHaveLength(1)
    expect(notes).toEqual([expect.stringMatching(/several fields or rows as one.*--quoting off.* line 2$/)])
  })

  test('keep any text', async () => {
    const cell = fc
      .array(fc.constantFrom('a', '1', ' ', '"', ',', '\t', '\n', '\r', '\r\n'))
      .map(parts => parts.join(''))
    const row = fc.tuple(fc.constant('x'), cell, cell)
    await fc.assert(
      fc.asyncProperty(fc.array(row, { minLength: 1 }), fc.constantFrom(',', '\t'), async (rows, delimiter) => {
        const file = [['a', 'b', 'c'], ...rows].map(cells => `${cells.map(quote).join(delimiter)}\r\n`).join('')
        expect((await read(padded(file))).rows).toEqual(rows)
      }),
      { numRuns: 30 }
    )
  })
})

test('a TSV header below a title may contain a line break', async () => {
  expect((await read('Year\t2024\nid\t"unit\nprice"\tstock\n1\t5\t40\n2\t6\t7\n')).rows).toEqual(
    rowsOf('1|5|40', '2|6|7')
  )
})

describe('short rows', () => {
  test('are filled with empty cells and counted', async () => {
    expect(await read('a,b,c\n1,2,3\n4\n#fff,5\n')).toEqual({
      rows: rowsOf('1|2|3', '4||', '#fff|5|'),
      notes: ['read the missing last fields of 2 short rows as empty, the first on line 3']
    })
  })

  test.each([
    ['a,b,c\n1,2,3\n4,5', 'may be truncated'],
    ['a,b,c\n1,2,3\n(1 row)\n', 'may be a footer']
  ])('at the end of %j get a note of their own', async (file, note) => {
    expect((await read(file)).notes.at(-1)).toContain(note)
  })

  test('do not hide the delimiter of a table below comments', async () => {
    const file = `${'# One, two\n'.repeat(5)}#code\tzone\tnote\nAD\tAndorra\nAE,OM\tDubai\nAF\tKabul\n`
    expect((await read(file)).rows).toEqual(rowsOf('AD|Andorra|', 'AE,OM|Dubai|', 'AF|Kabul|'))
  })
})

test('the header of an appended file is reported if its columns are in another order', async () => {
  expect((await read('a,b\n1,2\nb,a\n4,3\n')).notes).toEqual([expect.stringMatching(/another order.* line 3$/)])
})
