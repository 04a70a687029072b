/**
 * Standard output as a stream that reports every failure. If it is a file, `process.stdout` ignores a short write,
 * which is how a disk that fills up first shows.
 */
import { writeFileSync } from 'node:fs'
import { Socket } from 'node:net'
import { Writable } from 'node:stream'

const toFile = (fd: number): Writable =>
  new Writable({
    write(chunk: Buffer, _encoding, done): void {
      try {
        writeFileSync(fd, chunk)
      } catch (error) {
        done(error as Error)
        return
      }
      done()
    }
  })

export const stdout: Writable = process.stdout instanceof Socket ? process.stdout : toFile(1)
