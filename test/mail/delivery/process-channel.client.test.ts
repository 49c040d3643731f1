// Tests the channel between the Node processes that share an identity. Each "process" here has its
// own connection to the same SQLite file.

import { statSync } from 'node:fs'
import { DatabaseSync } from 'node:sqlite'
import { expect, it, vi } from 'vitest'
import { openPersistentIdentity } from '../../../client/core/identity/identity-manager.ts'
import { ProcessChannel } from '../../../client/mail/processes.ts'
import type { TabMessage } from '../../../client/mail/tab-messages.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { directory } from '../../core/identity/identity-directory.ts'

async function openProcess(processId: string) {
  const { storage, release } = await openPersistentIdentity({ name: 'ada', directory })
  const received: TabMessage['kind'][] = []
  const failures: unknown[] = []
  const channel = new ProcessChannel({
    storage,
    network: 'default',
    processId,
    receive: ({ kind }) => received.push(kind),
    onFailure: (problem) => failures.push(problem),
  })

  return {
    storage,
    channel,
    received,
    failures,
    async [Symbol.asyncDispose]() {
      await channel.close()
      await release()
      expect(failures).toEqual([])
    },
  }
}

it('carries pings and pongs without writing to the database', async () => {
  await using leader = await openProcess('leader')
  leader.channel.post({ kind: 'elected' })
  await expect.poll(() => leader.storage.list('processes/members/')).toHaveLength(1)

  await using follower = await openProcess('follower')
  follower.channel.post({ kind: 'acksFlushed' })
  await expect.poll(() => leader.received).toEqual(['acksFlushed'])

  // From now on, every message that is added to a queue fails.
  using database = new DatabaseSync(`${directory}/ada.sqlite`)
  database.exec(`
    CREATE TRIGGER read_only BEFORE INSERT ON rows BEGIN SELECT RAISE(FAIL, 'a write'); END`)

  for (let round = 1; round <= 2; round++) {
    follower.channel.post({ kind: 'ping' })
    await expect.poll(() => leader.received.length).toBe(1 + round)
    leader.channel.post({ kind: 'pong' })
    await expect.poll(() => follower.received.length).toBe(round)
  }

  expect(leader.received).toEqual(['acksFlushed', 'ping', 'ping'])
  expect(follower.received).toEqual(['pong', 'pong'])
})

it('reads its queue again after a failure, although nothing more is committed', async () => {
  await using leader = await openProcess('leader')
  leader.channel.post({ kind: 'elected' })
  await expect.poll(() => leader.storage.list('processes/members/')).toHaveLength(1)

  await using follower = await openProcess('follower')
  const commit = vi.spyOn(leader.storage, 'commit').mockRejectedValue(new Error('the disk is full'))
  follower.channel.post({ kind: 'acksFlushed' })
  await expect.poll(() => leader.failures).not.toEqual([])

  // Purging the write-ahead log looks like a commit, so the failure has to outlast that.
  await expect.poll(() => statSync(`${directory}/ada.sqlite-wal`).size, { timeout: 10_000 }).toBe(0)
  await sleep(200)

  commit.mockRestore()
  leader.failures.length = 0

  follower.channel.post({ kind: 'ping' })
  await expect.poll(() => leader.received).toContain('acksFlushed')
})
