/** Divides the exports of `coterie`, which are too many for one page, by the files that declare them. */

export interface Subject {
  readonly page: string
  readonly title: string
  /** Matches the paths of declaration files, relative to `dist`. */
  readonly files: RegExp
}

/** In the order of the table of contents. A file belongs to the last subject that matches it. */
export const SUBJECTS: readonly Subject[] = [
  { page: 'client', title: 'Client', files: /^store\/(client|base|protocol)\// },
  { page: 'nodes', title: 'Nodes and credentials', files: /^(membership|store\/(launch|server|thread))\// },
  { page: 'transactions', title: 'Transactions and snapshots', files: /^store\/client\/(transactions|snapshot)\// },
  { page: 'indexes', title: 'Indexes', files: /^store\/(client\/(index|query)|server\/indexes\/)/ },
  { page: 'commands', title: 'Commands', files: /^store\/(client\/requests|server)\/commands\b/ },
  { page: 'watches', title: 'Watches', files: /^store\/client\/watch\// },
  { page: 'locks', title: 'Locks', files: /^store\/client\/(locks\/|base\/lock-)/ },
  { page: 'queues', title: 'Queues', files: /^store\/(client|protocol)\/queue\// },
  { page: 'services', title: 'Services', files: /^store\/service\// },
  { page: 'backups', title: 'Backups and imports', files: /^store\/(backup|bulk)\// },
  {
    page: 'status',
    title: 'Status and administration',
    files: /^store\/(health|http|protocol\/(cluster|service|scrub)|client\/(scrub|wait))\b/
  }
]

export function subjectOf(file: string): Subject {
  const subject = SUBJECTS.findLast(({ files }) => files.test(file))
  if (subject === undefined) throw new Error(`No subject of the API reference has the file ${file}`)
  return subject
}
