// Jest runs this with `resetModules`, which empties the module registry before each test. Any code that Coterie loaded
// after that would have its own copy of each class.
const { Readable } = require('node:stream')
const { backup, checkBackup, readRecords, restore, startNode, StoreError } = require('coterie')

let node
let db
beforeAll(async () => {
  node = await startNode({ directory: 'jest-data', found: true, partitions: 4, replicas: 1, standIn: true })
  db = await node.connect()
  await db.put('greeting', 'hello')
})
afterAll(async () => {
  await db.close()
  await node.close()
})

test('backup accepts the client', async () => {
  expect(await backup(db, 'jest-backup')).toMatchObject({ keys: 1 })
})

test.each([
  ['checkBackup', () => checkBackup('absent')],
  ['restore', () => restore(db, 'absent')],
  ['readRecords', () => readRecords(Readable.from([Buffer.from('key,value\na,"1')])).next()],
  ['node.connect', () => node.connect({ deadlineMs: -1 })],
  ['node.waitFor', () => node.waitFor('nothing')]
])('%s throws a StoreError', async (_name, call) => {
  await expect(call()).rejects.toBeInstanceOf(StoreError)
})

test('HTTP recognizes the errors of its client', async () => {
  const options = { method: 'PUT', headers: { 'coterie-write': '1', 'if-none-match': '*' }, body: 'again' }
  expect((await fetch(`http://${node.address}/kv/greeting`, options)).status).toBe(412)
})
