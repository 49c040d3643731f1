// Tests what the inbox of private routes remembers across a restart, and across a change of edge.

import { expect, it, vi } from 'vitest'
import type { RoutesContext } from '../../../client/experimental/private/context.ts'
import { PrivateInbox } from '../../../client/experimental/private/inbox.ts'
import { MailboxReader } from '../../../client/experimental/private/mailbox-reader.ts'
import { SeenMessages } from '../../../client/experimental/private/seen-messages.ts'
import type { EnvelopeBody } from '../../../protocol/experimental/private/crypto/envelope.ts'

function stubContext() {
  const stored = new Map<string, Uint8Array>()
  const storage = {
    list: async () => [...stored],
    commit: async (changes: Map<string, Uint8Array>) => {
      for (const [key, value] of changes) {
        stored.set(key, value)
      }
    },
  }

  const fetch = vi.fn(async (_path: string, _init: { body: string }) =>
    Response.json({ envelopes: [], cursor: 'next' }),
  )
  const report = { dropped: vi.fn() }
  const context = {
    host: { storage, report, edge: { fetch }, peers: { isBlocked: () => false } },
    closed: new AbortController().signal,
    clock: { time: { nowMs: () => 0 } },
    directory: { notices: { streak: 1 }, onConfirmations() {} },
    addressBook: { remember() {} },
    ownAddress: { mailboxSalt: Uint8Array.of(1), accessKey: Uint8Array.of(2) },
  }

  return { context: context as unknown as RoutesContext, fetch }
}

async function openInbox(context: RoutesContext) {
  const listener = { deliver: vi.fn(), sendReceipt: vi.fn(), onReceipt: vi.fn() }
  return {
    inbox: new PrivateInbox(context, await SeenMessages.open(context.host.storage), listener),
    listener,
  }
}

const copySentAt = (sentAtMs: number) =>
  ({ kind: 'message', id: Uint8Array.of(1), from: { id: 'bob' }, sentAtMs }) as EnvelopeBody

it('sends no receipt for the replay of a resent message after a restart', async () => {
  const { context } = stubContext()
  const before = await openInbox(context)
  await before.inbox.receive(copySentAt(1), 'relay')
  await before.inbox.receive(copySentAt(2), 'relay')
  expect(before.listener.deliver).toHaveBeenCalledTimes(1)
  expect(before.listener.sendReceipt).toHaveBeenCalledTimes(2)

  const after = await openInbox(context)
  await after.inbox.receive(copySentAt(2), 'relay')
  expect(after.listener.sendReceipt).not.toHaveBeenCalled()
})

it("opens the new edge's mailbox even if the old edge answers after the move", async () => {
  const { context, fetch } = stubContext()
  const { inbox } = await openInbox(context)
  const mailbox = new MailboxReader(context, inbox)

  const syncing = mailbox.syncIfDue()
  mailbox.onEdgeMoved()
  await syncing
  await mailbox.syncIfDue()

  const [first, second] = fetch.mock.calls.map(([, { body }]) => JSON.parse(body))
  expect(second).toEqual(first)
})
