/** At a start, an error is damage only if the engine reports corruption or a record cannot be decoded. */
import { expect, test } from 'vitest'
import { membershipRecords } from '../../../../../../store/server/storage/database/membership-records.ts'
import { membershipStorageError, translateReadErrors } from '../../../../../../store/server/storage/directory/open.ts'
import { memoryDatabase } from '../store-harness.ts'

const [DAMAGED, INVALID] = ['STORE_DIRECTORY_DAMAGED', 'STORE_DIRECTORY_INVALID']

test.each([
  ['LEVEL_CORRUPTION', 'Corruption: bad block contents', DAMAGED],
  ['LEVEL_IO_ERROR', 'IO error: data/000005.ldb: Invalid argument', DAMAGED],
  ['SQLITE_CORRUPT', 'database disk image is malformed', DAMAGED],
  ['LEVEL_IO_ERROR', 'IO error: data/000005.ldb: Stale file handle', INVALID],
  ['LEVEL_IO_ERROR', 'IO error: data/000005.ldb: Input/output error', INVALID],
  ['LEVEL_IO_ERROR', 'IO error: data/000005.ldb: Too many open files', INVALID],
  ['LEVEL_DATABASE_NOT_OPEN', 'Database is not open', INVALID],
  ['LEVEL_CONNECTION_LOST', 'Connection to leader lost', INVALID],
  ['SQLITE_CANTOPEN', 'unable to open database file', INVALID],
  ['ERR_FS_FILE_TOO_LARGE', 'File size is greater than 2 GiB', INVALID],
  ['ENOMEM', 'not enough memory', INVALID],
  [undefined, 'Array buffer allocation failed', INVALID]
])('%s, "%s", is %s', async (code, message, expected) => {
  const fail = (): Promise<never> => Promise.reject(Object.assign(new Error(message), { code }))
  const translated = { code: expected, message: expect.stringContaining(message) as string }
  await expect(translateReadErrors('data', fail)).rejects.toMatchObject(translated)
  const records = membershipRecords(
    Object.assign(memoryDatabase(), { get: fail, getMany: fail, batch: fail }),
    true,
    call => call
  )
  for (const call of [() => records.get('a', {}), () => records.getMany(['a'], {}), () => records.batch([], {})]) {
    const cause = await call().catch((error: unknown) => error)
    expect(membershipStorageError('data', new Error('membership failed', { cause }))).toMatchObject(translated)
  }
})

test('a membership record that cannot be decoded is damage', () => {
  expect(membershipStorageError('data', new SyntaxError('Unexpected token'))).toMatchObject({ code: DAMAGED })
})
