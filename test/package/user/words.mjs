// An index in memory that finds the keys whose values contain a word.
export const prefix = 'notes/'
export const version = 1
export const parse = value => value.toString().split(' ')

export function open() {
  const notes = new Map()
  return {
    apply(updates) {
      for (const { partition, changes } of updates)
        for (const { key, tag, value } of changes) notes.set(key, { key, partition, tag, words: value ?? [] })
    },
    drop(dropped) {
      for (const { key, partition } of notes.values()) if (partition === dropped) notes.delete(key)
    },
    query(word, partitions, { tag }) {
      if (typeof word !== 'string') throw new TypeError('the input must be a word')
      return [...notes.values()]
        .filter(note => partitions.includes(note.partition) && (tag === undefined || note.tag === tag))
        .filter(({ words }) => words.includes(word))
        .map(({ key }) => key)
    }
  }
}
