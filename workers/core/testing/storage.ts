// Meters the storage of one object, enforces the plan's storage limits, and keeps the object's
// alarm on the test's clock. SQL rows are counted by workerd itself. Key-value operations count one
// row per key, and `setAlarm()` counts one written row.
//
// This is part of the simulated Cloudflare (platform.ts). Before object-host.ts creates an object,
// it calls `meterStorage`, which replaces the methods of its storage with counting wrappers.

import { count, invocations, ledger, type ObjectRecord, throwIfAtLimit } from './accounting.ts'
import { clock } from './clock.ts'
import { intercept } from './limits.ts'

/** Bills rows to the current invocation. `rows` is read later, once the count is final. */
type Bill = (counter: 'rowsRead' | 'rowsWritten', rows: () => number) => void

/** `onWrite` is called after each change to the stored data. */
export function meterStorage(
  storage: DurableObjectStorage,
  object: ObjectRecord,
  onWrite: () => void,
): void {
  const measureSize = () => {
    const bytes = storage.sql.databaseSize

    // An object that has never written has one empty page here, and no database on Cloudflare.
    const storedBytes = bytes > 4_096 ? bytes : 0
    count('storedBytes', object.label, storedBytes - object.storedBytes)
    object.storedBytes = storedBytes
  }

  const bill: Bill = (counter, rows) => {
    const label = invocations.getStore()?.label ?? object.label

    // A cursor's row counts are final only after the caller has read its results.
    queueMicrotask(() => {
      count(counter, label, rows())
      if (counter === 'rowsWritten' && rows() > 0) {
        measureSize()
        onWrite()
      }
    })
  }

  meterSql(storage, bill)

  // The asynchronous and the synchronous key-value API.
  for (const store of [storage, storage.kv]) {
    meterKeys(store, bill)
  }

  intercept(storage, 'deleteAll', async (deleteAll) => {
    await deleteAll()
    object.alarm = 'none'
    measureSize()
    onWrite()
  })

  meterAlarm(storage, object, bill)
}

function meterAlarm(storage: DurableObjectStorage, object: ObjectRecord, bill: Bill): void {
  intercept(storage, 'getAlarm', async (getAlarm) => {
    // We have no record of an alarm that was set before a restart, or that workerd is retrying.
    // Such an alarm runs on the real clock, so we pass on workerd's time as it is.
    if (object.alarm === 'unknown') {
      return getAlarm()
    }

    return object.alarm === 'none' ? null : object.alarm
  })

  intercept(storage, 'setAlarm', (setAlarm, at: number | Date) => {
    throwIfAtLimit('rowsWritten')
    bill('rowsWritten', () => 1)
    object.alarm = Number(at)

    // workerd's alarm runs on the real clock, which is `aheadMs` behind the test's. It accepts only
    // positive times.
    return setAlarm(Math.max(1, Number(at) - clock.aheadMs))
  })

  intercept(storage, 'deleteAlarm', (deleteAlarm) => {
    object.alarm = 'none'
    return deleteAlarm()
  })
}

function meterSql(storage: DurableObjectStorage, bill: Bill): void {
  intercept(storage.sql, 'exec', (exec, ...args: unknown[]) => {
    throwIfAtLimit('rowsRead')
    const run = () => exec(...args) as SqlStorageCursor<never>

    // The write that reaches a limit still succeeds, and only later ones fail.
    const isAtLimit = ledger.findLimitError(Date.now(), 'rowsWritten', 'storedBytes') !== undefined
    const cursor = isAtLimit ? runOrRollBackWrites(storage, run) : run()
    bill('rowsRead', () => cursor.rowsRead)
    bill('rowsWritten', () => cursor.rowsWritten)

    return cursor
  })
}

/**
 * Runs a statement while a limit on writes is exhausted. The only way to find out whether it writes
 * is to run it, so we do that in a transaction, which is rolled back if we throw.
 */
function runOrRollBackWrites(
  storage: DurableObjectStorage,
  run: () => SqlStorageCursor<never>,
): SqlStorageCursor<never> {
  return storage.transactionSync(() => {
    const bytesBefore = storage.sql.databaseSize
    const cursor = run()
    if (cursor.rowsWritten > 0) {
      throwIfAtLimit('rowsWritten')
    }

    if (storage.sql.databaseSize > bytesBefore) {
      throwIfAtLimit('storedBytes')
    }

    return cursor
  })
}

/** The key-value methods take one key, an array of keys, or an object of entries. */
function countKeys(keys: string | object): number {
  return typeof keys === 'string' ? 1 : Object.keys(keys).length
}

function meterKeys(store: object, bill: Bill): void {
  // Each method, the counter that it is billed to, and any further limit that can refuse it.
  const operations = [
    { name: 'get', counter: 'rowsRead', otherLimits: [] },
    { name: 'put', counter: 'rowsWritten', otherLimits: ['storedBytes'] },
    { name: 'delete', counter: 'rowsWritten', otherLimits: [] },
  ] as const

  for (const { name, counter, otherLimits } of operations) {
    intercept(store, name, (call, keys: string | object, ...rest: unknown[]) => {
      throwIfAtLimit(counter, ...otherLimits)
      const result = call(keys, ...rest)

      // Deleting a missing key writes no row. The asynchronous API reports that in a promise.
      const billUnlessMissing = (outcome: unknown) => {
        if (name !== 'delete' || outcome !== false) {
          bill(counter, () => countKeys(keys))
        }

        return outcome
      }

      const isPendingDelete = name === 'delete' && result instanceof Promise
      return isPendingDelete ? result.then(billUnlessMissing) : billUnlessMissing(result)
    })
  }

  intercept(store, 'list', (list, options: unknown) => {
    throwIfAtLimit('rowsRead')

    // `storage.list` returns a promise, whereas `storage.kv.list` reads lazily through an iterator.
    const listed = list(options) as Iterable<unknown> | Promise<Map<string, unknown>>
    if (listed instanceof Promise) {
      return listed.then((entries) => {
        bill('rowsRead', () => entries.size)
        return entries
      })
    }

    return billEachEntry(listed, bill)
  })
}

function* billEachEntry(entries: Iterable<unknown>, bill: Bill): Iterable<unknown> {
  for (const entry of entries) {
    bill('rowsRead', () => 1)
    yield entry
  }
}
