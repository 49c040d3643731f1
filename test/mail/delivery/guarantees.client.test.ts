// Tests the delivery guarantees of mail when something goes wrong: a stalled link,
// wrong clocks, a tab that loses its lock without noticing, and an edge that refuses
// prekeys.

import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { PeerLink } from '../../../client/core/link/peer-link.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { WriteBuffer } from '../../../client/host/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { shiftClock } from '../../support/time/frozen-clock.ts'
import { anIdentity, edge, opens } from '../attacks/hostile-setup.ts'
import { hasMailbox, type MailPeer, openMailPeer } from '../support/clients.ts'

const DAY_MS = 24 * 3_600_000

afterEach(() => vi.restoreAllMocks())

describe('mail and links', () => {
  let realEdge: LocalEdge
  beforeAll(async () => {
    realEdge = await LocalEdge.start()
  })
  afterAll(() => realEdge?.stop())

  async function open(identity = anIdentity()): Promise<MailPeer> {
    const peer = await openMailPeer(realEdge.url, identity)
    await hasMailbox(peer)
    return peer
  }

  async function meet(one: Pick<MailPeer, 'waypost'>, other: Pick<MailPeer, 'waypost'>) {
    const name = newRoom()
    const [room] = await Promise.all([one.waypost.room(name).ready, other.waypost.room(name).ready])
    await expect.poll(() => room.peers.length).toBe(1)
  }

  /** Makes links hold back the application's messages until the returned function is called. */
  function stallLinks(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>()
    const { send } = PeerLink.prototype
    vi.spyOn(PeerLink.prototype, 'send').mockImplementation(async function (
      this: PeerLink,
      lane,
      ...rest
    ) {
      if (lane === 'messages' || lane === 'service') {
        await promise
      }

      return send.call(this, lane, ...rest)
    })

    onTestFinished(() => resolve())
    return resolve
  }

  it('a stalled link does not hold up mail to a connected peer', async () => {
    const [alice, bob] = [await open(), await open()]
    await meet(alice, bob)
    stallLinks()
    expect((await alice.mail.send('hello', { to: bob.id })).via).toBe('mailbox')
    await expect.poll(bob.messages).toEqual(['hello'])
  })

  it('unhandled mail survives a restart', async () => {
    const [alice, identity] = [await open(), anIdentity()]
    const bob = await openMailPeer(realEdge.url, identity)
    bob.stopListening()
    await hasMailbox(bob)
    await alice.mail.send('important', { to: bob.id })
    await expect.poll(() => bob.status()?.inbox).toBe(1)
    await bob.waypost.close()
    await expect.poll((await openMailPeer(realEdge.url, identity)).messages).toEqual(['important'])
  })

  it('the status counts a handled message as being in the inbox until it has been deleted from storage', async () => {
    const [alice, bob] = [await open(), await open()]
    const counted = Promise.withResolvers<number | undefined>()

    // The deletion can be committed before any timer fires, so we hold back its confirmation.
    const { afterCommit } = WriteBuffer.prototype
    bob.mail.on('message', () => {
      vi.spyOn(WriteBuffer.prototype, 'afterCommit').mockImplementation(function (
        this: WriteBuffer,
        then,
      ) {
        void counted.promise.then(() => afterCommit.call(this, then))
      })
      setTimeout(() => counted.resolve(bob.status()?.inbox))
    })

    await alice.mail.send('hello', { to: bob.id })
    expect(await counted.promise).toBe(1)
    await expect.poll(() => bob.status()?.inbox, { interval: 1 }).toBe(0)
    expect(await getFeatureHost(bob.waypost, 'mail').storage.list('in/')).toEqual([])
  })

  it("mail that violates its channel's schema gets a `failed` receipt", async () => {
    const [alice, bob] = [await open(), await open()]
    bob.waypost.channel('mail', { schema: { '~standard': { validate: () => ({ issues: [] }) } } })
    const { id } = await alice.mail.send('invalid', { to: bob.id })
    const error = { code: 'declined', message: expect.stringContaining('schema') }
    await expect
      .poll(() => alice.receipts.at(-1))
      .toEqual({ id, to: bob.id, state: 'failed', error })
    expect([bob.messages(), bob.status()?.inbox]).toEqual([[], 0])
  })

  it('a stalled link to a peer without a mailbox still delivers the message', async () => {
    const [alice, carol] = [await open(), await openClient(realEdge.url)]
    carol.channel('mail').on('message', () => {})
    await meet(alice, { waypost: carol })
    const resume = stallLinks()
    const sending = alice.mail.send('slowly', { to: carol.id })
    await expect.poll(() => alice.status()?.outbox).toBe(1)
    await expect.poll(() => alice.status()?.outbox, { timeout: 20_000 }).toBe(0)
    resume()
    expect((await sending).via).toBe('relay')
  })
})

describe('status().unsent', () => {
  it('counts each message in the outbox once, whether during send(), after a timeout or after a restart', async () => {
    const [identity, bob] = [anIdentity(), await opens()]
    const alice = await openMailPeer(edge.url, identity)
    await hasMailbox(alice)
    edge.lies.put = () => 'never'
    expect(await codeOf(alice.mail.send('one', { to: bob.id, timeoutMs: 1 }))).toBe('timeout')
    const closed = codeOf(alice.mail.send('two', { to: bob.id }))
    await expect.poll(() => [edge.puts, alice.status()?.outbox]).toEqual([1, 2])
    expect(alice.waypost.status().unsent).toBe(2)
    await alice.waypost.close()
    expect(await closed).toBe('closed')
    const again = await openMailPeer(edge.url, identity)
    await expect.poll(() => again.waypost.status().unsent).toBe(2)
    expect(alice.receipts).toEqual([])
  })
})

describe('wrong clocks', () => {
  it('delivers a first message from a device whose clock is three days ahead', async () => {
    const identity = anIdentity()
    const [alice, bob] = [await opens(), await openMailPeer(edge.url, identity)]
    await hasMailbox(bob)
    await bob.waypost.close()
    const clock = shiftClock(3 * DAY_MS)
    await getFeatureHost(alice.waypost, 'mail').edge.clock.synchronize()
    await alice.mail.send('from the future', { to: bob.id })
    clock.release()
    await expect
      .poll((await openMailPeer(edge.url, identity)).messages)
      .toEqual(['from the future'])
  })

  it.each([-3, 400])(
    'a clock that is off by %i days makes send() fail with an error that mentions the clock',
    async (days) => {
      const bob = await opens()
      shiftClock(days * DAY_MS)
      const alice = await openMailPeer(edge.url, anIdentity())
      await expect(alice.mail.send('hello', { to: bob.id })).rejects.toThrow(/this device's clock/)
    },
  )

  it("setting the clock back does not delay the outbox's next retry", async () => {
    const [alice, bob] = [await opens(), await opens()]
    edge.lies.put = () => ({ status: 500 })
    const sending = alice.mail.send('hello', { to: bob.id })
    await expect.poll(() => edge.puts).toBeGreaterThanOrEqual(2)
    shiftClock(-3_600_000)
    edge.lies = {}
    expect((await sending).via).toBe('mailbox')
  })
})

describe('a tab that was replaced as the leader without noticing', () => {
  it('leaves an envelope that it cannot decrypt in the mailbox', async () => {
    const bob = await opens()
    const { ownerSocket } = bob.box
    await getFeatureHost(bob.waypost, 'mail').storage.fence('tab', () => {})
    ownerSocket?.envelopes([
      { id: new Uint8Array(16), priority: 'normal', envelope: new Uint8Array(4_096) },
    ])
    await expect.poll(() => ownerSocket?.closed).toBe(true)
    expect(ownerSocket?.acked).toEqual([])
  })

  it('reloads its keys from storage before it sends any mail', async () => {
    const [alice, bob] = [await opens(), await opens()]
    await alice.mail.send('before', { to: bob.id })

    // send() resolves before the outbox has deleted its entry. Fencing the storage any earlier
    // would leave the entry behind, and the reloaded outbox would rightly send it again.
    const { storage } = getFeatureHost(alice.waypost, 'mail')
    await expect.poll(() => storage.list('out/')).toEqual([])

    const { ownerSocket } = alice.box
    await storage.fence('tab', () => {})
    await alice.mail.send('after', { to: bob.id })
    await expect.poll(() => ownerSocket?.closed).toBe(true)
    await expect.poll(bob.messages).toEqual(['before', 'after'])
    expect(reportOf(bob.waypost).drops).toEqual({})
  })
})

it('a mailbox is not open until its prekeys are published, and the status says why', async () => {
  edge.lies.publish = () => ({ status: 503, body: { error: { message: 'over quota' } } })
  const bob = await openMailPeer(edge.url, anIdentity())
  await expect
    .poll(bob.status)
    .toMatchObject({ state: 'connecting', error: expect.stringContaining('over quota') })
  edge.lies = {}
  await hasMailbox(bob)
  expect(bob.status()?.error).toBeUndefined()
  expect(edge.box(bob.id).head).toBeDefined()
})
