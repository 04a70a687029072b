/**
 * Suggests the option that an unknown environment variable or configuration key was meant to be.
 *
 * Pure.
 */
import { suggestWord } from '../base/text.ts'

/** Words that people add to an option's name without changing its meaning. */
const FILLERS: ReadonlySet<string> = new Set([
  'file',
  'path',
  'name',
  'address',
  'addr',
  'url',
  'list',
  'count',
  'enable',
  'enabled',
  'mode',
  'node',
  'initial',
  'seconds',
  'ms'
])

/** Names of the same options in the library and in similar programs, without fillers, separators or plural endings. */
const SYNONYMS: Readonly<Record<string, readonly string[]>> = Object.freeze({
  directory: ['data', 'dir', 'datadir', 'datadirectory', 'db'],
  storage: ['engine', 'storageengine', 'backend'],
  listen: ['port', 'host', 'bind', 'address', 'addr', 'listenport', 'listenhost'],
  advertise: ['advertised', 'advertisehost', 'advertiseport', 'public', 'external'],
  seed: ['peer', 'join', 'member'],
  expect: ['expected', 'bootstrapexpect', 'clustersize'],
  found: ['bootstrap', 'founder'],
  replicas: ['replicationfactor'],
  log: ['logformat'],
  http: ['httpport', 'httplisten'],
  node: ['address', 'addr', 'url', 'host', 'endpoint', 'server'],
  'allow-origin': ['allowedorigin', 'origin', 'corsorigin'],
  'connections-max': ['maxconnection'],
  'secret-file': ['secret', 'clustersecret', 'sharedsecret'],
  'tls-cert': ['tls', 'cert', 'certificate', 'tlscrt', 'tlscertificate'],
  'tls-key': ['key', 'tlsprivatekey'],
  'tls-ca': ['ca', 'cacert', 'tlscacert', 'tlstrustedca'],
  'tls-name': ['tlsserver', 'tlsservername'],
  'tls-verify': ['tlsverifyclient', 'tlsrequestcert', 'tlsclientauth', 'clientcertauth', 'mtls']
})

const wordsOf = (name: string): string[] =>
  name
    .replace(/([a-z])([A-Z])/g, '$1-$2')
    .toLowerCase()
    .split(/[^a-z0-9]+/)
    .filter(word => word !== '')
    .map(word => (word === 'ssl' ? 'tls' : word))

/** The spellings of a name without case and separators, and also without filler words and plural endings. */
function formsOf(name: string): string[] {
  const words = wordsOf(name)
  return [words.join(''), words.filter(word => !FILLERS.has(word)).join('')].flatMap(form => [
    form,
    form.replace(/e?s$/, ''),
    form.replace(/s$/, '')
  ])
}

const spelledAs = (form: string, known: readonly string[]): string | undefined =>
  known.find(option => option.replaceAll('-', '') === form)

/** With another first letter, a name of up to this length is another word: `mode` and `node`, `rev` and `dev`. */
const SHORT_NAME_MAX = 5

/**
 * Returns the option whose own name `name` nearly is: it differs by case, separators, filler words, a plural ending or
 * a typo. A synonym is not a near miss.
 */
export function nearMissOf(name: string, known: readonly string[]): string | undefined {
  for (const form of formsOf(name)) {
    const found = spelledAs(form, known)
    if (found !== undefined) return found
  }
  const word = wordsOf(name).join('-')
  const found = suggestWord(word, known)
  return found !== undefined && found.length <= SHORT_NAME_MAX && found.slice(1) === word.slice(1) ? undefined : found
}

/** Returns the option of which `name` is a near miss or a synonym. */
export function suggestOption(name: string, known: readonly string[]): string | undefined {
  for (const form of formsOf(name)) {
    const found = spelledAs(form, known) ?? known.find(option => SYNONYMS[option]?.includes(form))
    if (found !== undefined) return found
  }
  return suggestWord(wordsOf(name).join('-'), known)
}
