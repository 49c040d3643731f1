// Tests the order in which the inbox delivers mail to listeners.

import { expect, it } from 'vitest'
import { Inbox, type InboxMessage } from '../../client/mail/envelope-reader.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'

it('the inbox delivers by priority, and in order of arrival within each priority', async () => {
  const inbox = new Inbox()
  const priorities: readonly Priority[] = [
    'low',
    'normal',
    'critical',
    'low',
    'high',
    'critical',
    'normal',
  ]
  inbox.add(
    priorities.map(
      (priority, order) => ({ priority, order, data: new Uint8Array(1) }) as InboxMessage,
    ),
  )
  const delivered: number[] = []
  inbox.drain(
    () => true,
    async ({ order }) => void delivered.push(order),
  )
  expect(delivered).toEqual([2, 5, 4, 1, 6, 0, 3])
  await expect.poll(() => [inbox.size, inbox.bytes]).toEqual([0, 0])
})
