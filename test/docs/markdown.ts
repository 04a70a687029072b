/** Reads the code blocks of the repository's Markdown pages, and groups them into sample programs. */
import { paths, read } from '../unit/repository.ts'

export const pages = paths.filter(path => path.endsWith('.md'))

export interface Block {
  readonly language: string
  /** The words that follow the language on the opening fence, such as `compile-only` or `file=cities.csv`. */
  readonly flags: readonly string[]
  readonly code: string
  readonly line: number
}

export function blocksOf(markdown: string): Block[] {
  return [...markdown.matchAll(/^```(.*)\n([^]*?)^```/gm)].map(({ 1: info, 2: code, index }) => {
    const [language, ...flags] = info!.trim().split(/\s+/)
    return { language: language!, flags, code: code!, line: markdown.slice(0, index).split('\n').length }
  })
}

/** The name under which a block is saved, if it has the flag `file=NAME`. */
export const fileNameOf = ({ flags }: Block): string | undefined =>
  flags.find(flag => flag.startsWith('file='))?.slice('file='.length)

export interface Sample {
  readonly page: string
  /** The line of the page on which the first block starts. */
  readonly line: number
  readonly language: string
  code: string
  readonly compileOnly: boolean
  /** The `file=NAME` and `sh setup` blocks above the sample, which prepare its working directory. */
  readonly setup: readonly Block[]
}

/** Adds a block to a program. If the program ends by closing `db`, and perhaps its node, those lines stay last. */
function continued(program: string, block: string): string {
  const end = /(?<=\n)await db\.close\(\)\n(?:await \w+\.close\(\)\n)*$/.exec(program)?.index ?? program.length
  return `${program.slice(0, end)}\n${block}${program.slice(end)}`
}

/** A `ts` or `js` block with an import starts a program. A block without one continues the previous program. */
export function samplesOf(page: string, markdown = read(page)): Sample[] {
  const samples: Sample[] = []
  const setup: Block[] = []
  for (const block of blocksOf(markdown)) {
    const { language, flags, code, line } = block
    const previous = samples.at(-1)
    if (fileNameOf(block) !== undefined || flags.includes('setup')) setup.push(block)
    else if (language !== 'ts' && language !== 'js') continue
    else if (previous !== undefined && !/^import /m.test(code)) previous.code = continued(previous.code, code)
    else samples.push({ page, line, language, code, compileOnly: flags.includes('compile-only'), setup: [...setup] })
  }
  return samples
}

/**
 * Joins the `sh session` blocks of a page into one script. The script announces the first line of each `text output`
 * block, with any numbers.
 */
export const sessionOf = (page: string): string =>
  blocksOf(read(page))
    .map(({ flags, code }) => {
      if (flags.includes('output')) return `# => ${code.split('\n')[0]!.replace(/\d+/g, '…')}…\n`
      return flags.includes('session') ? code : ''
    })
    .join('')

/** The output that a program or script announces in its `// =>` and `# =>` comments. */
export const announcedOutput = (code: string): string[] =>
  [...code.matchAll(/(?:\/\/|#) => (.*)$/gm)].map(([, line]) => line!)

/**
 * Returns the first expected line that the output lacks. The lines must appear in order, but other lines may come
 * between them. `…` matches any text, and runs of spaces count as one.
 */
export function firstMissingLine(expected: readonly string[], output: string): string | undefined {
  const normalize = (line: string): string => line.trim().replace(/\s+/g, ' ')
  const lines = output.split('\n').map(normalize)
  let position = -1
  return expected.find(line => {
    const escaped = normalize(line).replace(/[.*+?^${}()|[\]\\]/g, '\\$&')
    const pattern = new RegExp(`^${escaped.replaceAll('…', '.*')}$`)
    const start = position
    position = lines.findIndex((actual, index) => index > start && pattern.test(actual))
    return position < 0
  })
}
