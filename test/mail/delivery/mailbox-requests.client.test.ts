// Tests mail by watching and delaying a client's requests to a real edge. The tests of the public
// API are in test/contract/mail.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { MailboxApi } from '../../../client/mail/mailboxes/mailbox-api.ts'
import { codeOf } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { hasMailbox, type MailPeer, openMailPeer } from '../support/clients.ts'

const DAY_MS = 24 * 3_600_000

let edge: LocalEdge
let directory = ''

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'waypost-mail-'))
})
afterEach(() => vi.restoreAllMocks())
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const as = (identity: string) => ({ identity, directory })
const open = (name: string) => openMailPeer(edge.url, as(name))

async function awayPeer(name: string): Promise<string> {
  const peer = await open(name)
  await hasMailbox(peer)
  await peer.waypost.close()

  return peer.id
}

const wasHandled = ({ receipts }: MailPeer) =>
  expect.poll(() => receipts.at(-1)?.state).toBe('handled')

describe('mail', () => {
  it('is stored in the mailbox for the duration given by ttlMs, regardless of timeoutMs', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')

    // A client whose own mailbox turns out to be new puts its earlier mail again, because the
    // acknowledgements could not reach it.
    await hasMailbox(alice)

    const puts = vi.spyOn(MailboxApi.prototype, 'put')
    await alice.mail.send('for a week', { to, timeoutMs: 60_000 })
    await alice.mail.send('for a month', { to, ttlMs: 30 * DAY_MS })

    // A request that fails is repeated, so we look only at those that the mailbox has accepted.
    const answers = puts.mock.settledResults
    const days = puts.mock.calls
      .filter((_, index) => answers[index]?.value?.kind === 'stored')
      .flatMap(([, batch]) => batch)
      .map(({ ttlS }) => Math.round((ttlS * 1_000) / DAY_MS))
    expect(days).toEqual([7, 30])
    await expect(alice.mail.send('for ever', { to, ttlMs: 31 * DAY_MS })).rejects.toThrow(
      RangeError,
    )
  })

  it('that was still unsent when its sender closed is sent once when the sender reconnects', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')

    // The message stays in the outbox, because the request for the recipient's prekey hangs.
    const getPrekeys = vi
      .spyOn(MailboxApi.prototype, 'getPrekeys')
      .mockReturnValueOnce(new Promise(() => {}))
    const sending = codeOf(alice.mail.send('soon', { to }))
    await expect.poll(() => getPrekeys).toHaveBeenCalled()
    expect(alice.status()?.outbox).toBe(1)

    await alice.waypost.close()
    expect(await sending).toBe('closed')

    const [again, bob] = [await open('alice'), await open('bob')]
    await wasHandled(again)
    expect(bob.messages()).toEqual(['soon'])
  })
})
