// Counts the rows that an object writes, as the platform bills them: from the cursor of each
// statement, and for each alarm that is set.

import { runInDurableObject } from 'cloudflare:test'

type Cursor = SqlStorageCursor<Record<string, SqlStorageValue>>
type Counted = Readonly<Record<'statements' | 'alarms', number>>

/** Starts to count for one object. The returned function gives the rows since its last call. */
export async function meterOf(stub: DurableObjectStub): Promise<() => Promise<Counted>> {
  const cursors: Cursor[] = []
  let alarms = 0
  await runInDurableObject(stub, (_, { storage }) => {
    const { sql } = storage
    const exec = sql.exec.bind(sql) as (query: string, ...bindings: SqlStorageValue[]) => Cursor
    const setAlarm = storage.setAlarm.bind(storage)
    const counted = (query: string, ...bindings: SqlStorageValue[]) => {
      const cursor = exec(query, ...bindings)
      cursors.push(cursor)
      return cursor
    }
    Object.defineProperty(sql, 'exec', { value: counted, configurable: true })
    const countedAlarm = (atMs: number) => {
      alarms++
      return setAlarm(atMs)
    }
    Object.defineProperty(storage, 'setAlarm', { value: countedAlarm, configurable: true })
  })
  return () =>
    runInDurableObject(stub, () => {
      const statements = cursors.reduce((sum, { rowsWritten }) => sum + rowsWritten, 0)
      const rows = { statements, alarms }
      cursors.length = 0
      alarms = 0
      return rows
    })
}
