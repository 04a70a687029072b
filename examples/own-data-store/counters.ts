/** The former path of ../counters/counters.ts. The SQLite example in this folder does not use it. */
export * from '../counters/counters.ts'
