// Tests the channel between the Node processes that share an identity. Each "process" here has its
// own connection to the same SQLite file.

import { statSync } from 'node:fs'
import { expect, it, vi } from 'vitest'
import { openPersistentIdentity } from '../../../client/core/identity/identity-manager.ts'
import type { TabMessage } from '../../../client/mail/tabs/messages.ts'
import { ProcessChannel } from '../../../client/mail/tabs/processes.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { directory } from '../../core/identity/identity-directory.ts'

async function openProcess(processId: string) {
  const { storage, release } = await openPersistentIdentity({ name: 'ada', directory })
  const received: TabMessage['kind'][] = []
  const failures: unknown[] = []
  const channel = new ProcessChannel({
    storage,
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

it('reads its queue again after a failure, although nothing more is committed', async () => {
  await using leader = await openProcess('leader')
  leader.channel.post({ kind: 'elected' })
  await expect.poll(() => leader.storage.list('processes/members/')).toHaveLength(1)

  await using follower = await openProcess('follower')
  const commit = vi.spyOn(leader.storage, 'commit').mockRejectedValue(new Error('the disk is full'))
  follower.channel.post({ kind: 'acksFlushed' })
  await expect.poll(() => leader.failures).not.toEqual([])

  // Purging the write-ahead log looks like a commit, so the failure has to outlast that.
  await expect.poll(() => statSync(`${directory}/ada.sqlite-wal`).size).toBe(0)
  await sleep(200)

  commit.mockRestore()
  leader.failures.length = 0

  await expect.poll(() => leader.received).toContain('acksFlushed')
})
