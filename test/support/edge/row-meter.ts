// Counts an object's written rows as Cloudflare bills them: those reported by each statement's
// cursor, plus one for each alarm that is set.

import { runInDurableObject } from 'cloudflare:test'

type Cursor = SqlStorageCursor<Record<string, SqlStorageValue>>
type Counted = Readonly<Record<'statements' | 'alarms', number>>

/**
 * Starts counting for one object. The returned function reports the rows written since it was last
 * called.
 */
export async function startRowMeter(stub: DurableObjectStub): Promise<() => Promise<Counted>> {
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
