// Tests the lock between the Node processes that share an identity. Each "process" here has its own
// connection to the same SQLite file.

import { DatabaseSync } from 'node:sqlite'
import { expect, it, vi } from 'vitest'
import { openPersistentIdentity } from '../../../../client/core/identity/identity-manager.ts'
import { TabLock } from '../../../../client/core/identity/tab-lock.ts'
import { withTabLock } from '../../../../client/features/documents/vault/with-tab-lock.ts'
import type { FeatureHost } from '../../../../client/host/index.ts'
import { directory } from '../../../core/identity/identity-directory.ts'

const NEVER_ABORTED = new AbortController().signal

async function openProcess() {
  const { storage, release } = await openPersistentIdentity({ name: 'ada', directory })
  const host = { storage, self: { network: 'default' } } as FeatureHost

  return { host, [Symbol.asyncDispose]: release }
}

it('lets a busy holder answer another process without writing to the database', async () => {
  await using first = await openProcess()
  await using second = await openProcess()

  using database = new DatabaseSync(`${directory}/ada.sqlite`)
  database.exec(`
    CREATE TRIGGER read_only BEFORE INSERT ON rows BEGIN SELECT RAISE(FAIL, 'a write'); END`)

  const waiter = { onAcquired: vi.fn(), onHeldElsewhere: vi.fn(), onFailure: vi.fn() }
  const lock = await withTabLock(first.host, 'work', NEVER_ABORTED, async () => {
    const lock = new TabLock(second.host, 'work', waiter)
    await expect.poll(() => waiter.onHeldElsewhere).toHaveBeenCalled()
    expect(waiter.onAcquired).not.toHaveBeenCalled()

    return lock
  })

  await expect.poll(() => waiter.onAcquired).toHaveBeenCalled()
  lock.close()
})

it('aborts the work when the lock is stolen, and does not queue for it again', async () => {
  await using first = await openProcess()
  await using second = await openProcess()

  await withTabLock(first.host, 'work', NEVER_ABORTED, async (signal) => {
    const release = await second.host.storage.lock('work', { steal: true })
    await expect.poll(() => signal.reason).toMatchObject({ code: 'aborted' })
    release()

    expect(await withTabLock(second.host, 'work', NEVER_ABORTED, async () => 'done')).toBe('done')
  })
})
