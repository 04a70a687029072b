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

/** A `sh session` block, and the `text output` block after it, if there is one. */
export interface SessionStep {
  readonly code: string
  output?: string
}

export function sessionOf(markdown: string): SessionStep[] {
  const steps: SessionStep[] = []
  for (const { flags, code } of blocksOf(markdown)) {
    if (flags.includes('session')) steps.push({ code })
    else if (flags.includes('output')) steps.at(-1)!.output = code
  }
  return steps
}

/** The output that a program or script announces in its `// =>` and `# =>` comments. */
export const announcedOutput = (code: string): string[] =>
  [...code.matchAll(/(?:\/\/|#) => (.*)$/gm)].map(([, line]) => line!)

const linesOf = (text: string): string[] =>
  text
    .split('\n')
    .map(line => line.trim().replace(/\s+/g, ' '))
    .filter(line => line !== '')

/**
 * True if `actual` is the whole of `expected`. `…` marks what varies: any text within a line, or any lines if it stands
 * alone. Runs of spaces count as one, and empty lines do not count.
 */
export function isOutput(expected: string, actual: string): boolean {
  const patternOf = (line: string): string =>
    line === '…' ? '(?:.*\\n)*' : `${line.replace(/[.*+?^${}()|[\]\\]/g, '\\$&').replaceAll('…', '.*')}\\n`
  const text = linesOf(actual).map(line => `${line}\n`)
  return new RegExp(`^${linesOf(expected).map(patternOf).join('')}$`).test(text.join(''))
}

/** The output of commands that announce only some of their lines. */
export const amongOthers = (lines: readonly string[]): string => ['', ...lines, ''].join('\n…\n')
