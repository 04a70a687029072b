/** A setup file for runs with a mutant. Their first failure is enough, and shrinking it can take minutes. */
import * as fc from 'fast-check'

fc.configureGlobal({ endOnFailure: true })
