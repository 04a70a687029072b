/** The first step of the npm scripts, which lets each of them run in a fresh clone. */
import { installIfNeeded, isNested } from './dependencies.js'

if (!isNested) installIfNeeded()
