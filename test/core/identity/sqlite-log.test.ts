// Tests that old rows leave SQLite's write-ahead log even if another connection is reading when the
// log is due to be emptied.

import { mkdtempSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Device } from '../../../client/core/identity/database/database.ts'
import { nodeDevice } from '../../../client/core/identity/database/sqlite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'

it('empties the log once a reader has finished, without another write', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
  const directory = mkdtempSync(join(tmpdir(), 'waypost-log-'))
  const database = await (nodeDevice(crypto.subtle as unknown as Subtle, directory) as Device).open(
    'ada',
  )
  const reader = new DatabaseSync(join(directory, 'ada.sqlite'))
  onTestFinished(() => {
    reader.close()
    database.close()
    vi.useRealTimers()
    rmSync(directory, { recursive: true })
  })

  const logBytes = () => statSync(join(directory, 'ada.sqlite-wal')).size

  await database.write(new Map([['key', Uint8Array.of(1)]]))
  reader.exec('BEGIN; SELECT * FROM rows')
  await database.write(new Map([['key', undefined]]))
  await vi.advanceTimersByTimeAsync(1_500)
  expect(logBytes()).toBeGreaterThan(0)
  reader.exec('COMMIT')
  await vi.advanceTimersByTimeAsync(1_500)
  expect(logBytes()).toBe(0)
})
