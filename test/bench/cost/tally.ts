/** The work that the meter counts at the edges of the product, summed over all nodes and the client. */

export const createTally = () => ({
  copiedBytes: 0,
  socketWrites: 0,
  socketBytes: 0,
  logWrites: 0,
  levelReads: 0,
  levelWrites: 0
})

export type Tally = ReturnType<typeof createTally>
