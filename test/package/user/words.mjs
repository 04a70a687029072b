// An index in memory that finds the keys whose values contain a word.
export const prefix = 'notes/'
export const version = 1
export const parse = value => value.toString().split(' ')

export function open() {
  const notes = new Map()
  return {
    apply(updates) {
      for (const { partition, changes } of updates)
        for (const { key, value } of changes) notes.set(key, { key, partition, words: value ?? [] })
    },
    drop(dropped) {
      for (const { key, partition } of notes.values()) if (partition === dropped) notes.delete(key)
    },
    query: (word, partitions) =>
      [...notes.values()]
        .filter(({ partition, words }) => partitions.includes(partition) && words.includes(word))
        .map(({ key }) => key)
  }
}
