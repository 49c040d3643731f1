// Tests the client against malicious mailboxes and peers. Messages must arrive unchanged and at
// most once, and the client must limit its retries and its memory use.

import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { MailState } from '../../../client/mail/keys/state.ts'
import type { Changes } from '../../../client/mail/storage.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { joinBundle } from '../../../protocol/mail/crypto/prekey-publication.ts'
import {
  MAIL_CONTACT_UNUSED_MS,
  MAIL_ENVELOPE_BYTES_MAX,
  MAIL_INBOX_BYTES_MAX,
  MAIL_PEERS_MAX,
} from '../../../protocol/mail/limits.ts'
import { DEFAULT_WINDOW } from '../../../protocol/mail/mailbox/limits.ts'
import { MAILBOX_HELD_WINDOWS } from '../../../protocol/mail/mailbox-client.ts'
import { openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import type { MailPeer } from '../support/clients.ts'
import { newEnvelope, newOwner } from '../support/participants.ts'
import {
  type Box,
  type HostileEnvelope,
  type MailboxSocket,
  storedEnvelopeOf,
} from './hostile-edge.ts'
import { attacker, idOf, numberedContent, said } from './hostile-peer.ts'
import { anIdentity, edge, opens } from './hostile-setup.ts'

/**
 * Number of maximum-size envelopes that an honest mailbox sends before it waits for an
 * acknowledgement.
 */
const WINDOW_ENVELOPES = DEFAULT_WINDOW.bytes / MAIL_ENVELOPE_BYTES_MAX

const timers = new Set<ReturnType<typeof setInterval>>()
afterEach(() => {
  for (const timer of timers) {
    clearInterval(timer)
  }

  timers.clear()
})

const dropsOf = ({ waypost }: MailPeer) => reportOf(waypost).drops

/**
 * Resolves when the client has acknowledged `count` envelopes. The client also acknowledges invalid
 * envelopes.
 */
async function takes(box: Box, count: number): Promise<void> {
  await expect.poll(() => new Set(box.ownerSocket?.acked).size).toBeGreaterThanOrEqual(count)
}

describe('a client with a malicious mailbox', () => {
  it('delivers each message once when envelopes are replayed under old or new ids', async () => {
    const [alice, bob] = [await opens(), await opens()]
    for (const text of ['one', 'two', 'three']) {
      await alice.mail.send(text, { to: bob.id })
    }

    await expect.poll(bob.messages).toEqual(['one', 'two', 'three'])
    const envelopes = edge.put.filter(({ mailbox }) => mailbox === bob.id)
    expect(envelopes).toHaveLength(3)
    bob.box.ownerSocket?.envelopes(envelopes)
    const renamed = envelopes.map((item, i) => ({ ...item, id: idOf(i + 1) }))
    bob.box.ownerSocket?.envelopes(renamed)
    await takes(bob.box, 6)

    // Replays the envelopes again on a new socket.
    bob.box.envelopes = [
      ...envelopes,
      ...envelopes.map((item, i) => ({ ...item, id: idOf(i + 101) })),
    ]
    bob.box.ownerSocket?.drop()
    await expect.poll(() => bob.box.envelopes).toEqual([])
    await alice.mail.send('four', { to: bob.id })
    await expect.poll(() => bob.messages().length).toBeGreaterThan(3)
    expect(bob.messages()).toEqual(['one', 'two', 'three', 'four'])
  })

  it('delivers each message once and in order when envelopes arrive in reverse order', async () => {
    const [alice, bob] = [await opens(), await opens()]
    await alice.mail.send('first', { to: bob.id })
    await expect.poll(bob.messages).toEqual(['first'])

    // The next socket stays silent.
    const silentSocket = Promise.withResolvers<void>()
    edge.lies.ownerSocket = () => {
      silentSocket.resolve()
      return true
    }
    bob.box.ownerSocket?.drop()
    await silentSocket.promise

    for (const text of ['a', 'b', 'c', 'd']) {
      await alice.mail.send(text, { to: bob.id })
    }

    edge.lies = {}
    const envelopes = edge.put.filter(({ mailbox }) => mailbox === bob.id).slice(1)
    bob.box.envelopes = envelopes.toReversed()
    bob.box.ownerSocket?.drop()
    await expect.poll(() => bob.messages().length).toBe(5)
    expect(bob.messages()).toEqual(['first', 'a', 'b', 'c', 'd'])
  })

  it('drops an envelope meant for another peer', async () => {
    const [alice, bob, carol] = [await opens(), await opens(), await opens()]
    await alice.mail.send('for carol', { to: carol.id })
    await expect.poll(carol.messages).toEqual(['for carol'])
    const [item] = edge.put.filter(({ mailbox }) => mailbox === carol.id)
    bob.box.ownerSocket?.envelopes([item as HostileEnvelope])
    await takes(bob.box, 1)
    expect([bob.messages(), dropsOf(bob)]).toEqual([[], { 'not-for-us': 1 }])
  })

  it('drops a tampered envelope, and still accepts the original', async () => {
    const bob = await opens()
    const seals = await attacker(bob)
    const item = await seals(said(1))
    const touched: HostileEnvelope[] = []

    for (const at of [0, 20, 1_500, item.envelope.length - 1]) {
      const envelope = item.envelope.slice()
      envelope[at] = (envelope[at] as number) ^ 1
      touched.push(await storedEnvelopeOf(envelope))
    }

    bob.box.ownerSocket?.envelopes([...touched, item])
    await takes(bob.box, 5)

    // The client acknowledges an envelope once it has stored the message, and delivers it
    // afterwards.
    await expect.poll(bob.messages).toEqual(['said 1'])
    expect(Object.values(dropsOf(bob)).reduce((sum, n) => sum + n, 0)).toBe(4)
  })

  it('repeats a message that the mailbox confirms but does not store', async () => {
    const [alice, bob] = [await opens(), await opens()]
    edge.lies.forgets = true
    const lost = await alice.mail.send('lost', { to: bob.id })
    expect(lost.via).toBe('mailbox')
    edge.lies = {}
    await alice.mail.send('kept', { to: bob.id })
    await expect.poll(bob.messages).toEqual(['lost', 'kept'])
  })

  it('loses only the second message when two senders are given the same one-time prekey', async () => {
    const [alice, bob, carol] = [await opens(), await opens(), await opens()]
    const bundle = joinBundle(bob.box.head as Uint8Array, bob.box.oneTime[0])
    edge.lies.draw = (mailbox) => (mailbox === bob.id ? edge.drawn(bundle) : undefined)
    await alice.mail.send('first', { to: bob.id })
    await expect.poll(bob.messages).toEqual(['first'])
    await carol.mail.send('second', { to: bob.id })
    await expect.poll(() => dropsOf(bob)['prekey-used']).toBe(1)
    await alice.mail.send('third', { to: bob.id })
    await expect.poll(bob.messages).toEqual(['first', 'third'])
  })

  it('stops reading when the inbox is full, and continues once the application has handled messages', {
    timeout: 150_000,
  }, async () => {
    const onBusyDisk = { timeout: 60_000 } // The client writes 33 MB to disk.
    const bob = await opens()
    bob.stopListening()
    const seals = await attacker(bob)
    const envelopes: HostileEnvelope[] = []

    for (let n = 0; n < 172; n++) {
      envelopes.push(await seals(numberedContent(n, 240 * KIB)))
    }

    // The junk below may displace an envelope, which then comes after later ones. One always does.
    envelopes.push(...envelopes.splice(-12, 1))
    const full = Math.ceil(MAIL_INBOX_BYTES_MAX / (240 * KIB))
    const most = full + WINDOW_ENVELOPES * MAILBOX_HELD_WINDOWS
    expect(envelopes.length).toBeGreaterThan(most)
    pushesInWindow(bob.box, envelopes)

    // The inbox is full, and more envelopes are waiting in the mailbox.
    await expect.poll(() => bob.status()?.inbox, onBusyDisk).toBeGreaterThanOrEqual(full)

    for (let i = 0; i <= WINDOW_ENVELOPES * MAILBOX_HELD_WINDOWS; i++) {
      bob.box.ownerSocket?.envelopes([await storedEnvelopeOf(newEnvelope(256 * KIB))])
    }

    await expect.poll(() => dropsOf(bob)['over-window'] ?? 0).toBeGreaterThan(0)

    // Waits long enough for the client to read all remaining envelopes, if it were still reading.
    await new Promise((resolve) => setTimeout(resolve, 800))
    expect(bob.status()?.inbox).toBeLessThan(most)
    bob.listen()
    await expect.poll(() => bob.received.length, onBusyDisk).toBe(envelopes.length)
    expect(new Set(bob.received.map(({ id }) => id)).size).toBe(bob.received.length)
  })

  it('does not generate new prekeys each time the mailbox claims to have run out', async () => {
    const bob = await opens()
    expect(bob.box.publications).toBe(1)
    const item = await (await attacker(bob))(said(1))

    for (let i = 0; i < 500; i++) {
      bob.box.ownerSocket?.says({ kind: 'prekeysLeft', left: 0 })
    }

    bob.box.ownerSocket?.envelopes([item])
    await expect.poll(bob.messages).toEqual(['said 1'])
    bob.box.oneTime = [] // Repeats the claim on a new socket.
    const socketsBefore = edge.homes
    bob.box.ownerSocket?.drop()
    await expect.poll(() => edge.homes).toBeGreaterThan(socketsBefore)
    await expect.poll(() => bob.status()?.state).toBe('open')
    expect(bob.box.publications).toBe(1)
  })

  it('drops undecodable frames, and still reads the next envelope', async () => {
    const bob = await opens()
    const item = await (await attacker(bob))(said(1))
    const noise = [
      new Uint8Array(),
      newEnvelope(1),
      newEnvelope(100),
      newEnvelope(300 * KIB),
      newEnvelope(257 * KIB),
    ]

    for (const bytes of noise) {
      bytes[0] = 0xff // No frame begins with this byte.
    }

    for (const bytes of noise) {
      bob.box.ownerSocket?.sends(bytes)
    }

    bob.box.ownerSocket?.ready(1, 64) // This second `ready` frame is unexpected.
    bob.box.ownerSocket?.says({ kind: 'ack', ids: [] })
    bob.box.ownerSocket?.envelopes([item])
    await expect.poll(bob.messages).toEqual(['said 1'])
    const { malformed = 0, unexpected, 'too-large': tooLarge } = dropsOf(bob)
    expect([malformed >= 2, unexpected, tooLarge]).toEqual([true, 2, 1])
  })

  it.each<[string, (ownerSocket: MailboxSocket) => void]>([
    ['closes every socket', (ownerSocket) => ownerSocket.drop()],
    [
      'closes every socket after it said ready',
      (ownerSocket) => {
        ownerSocket.ready(0, 64)
        ownerSocket.closes(1011)
      },
    ],
    ['never sends a frame', () => {}],
  ])('retries with backoff if the mailbox %s', async (_, act) => {
    edge.lies.ownerSocket = (ownerSocket) => {
      act(ownerSocket)
      return true
    }
    const waypost = await openClient(edge.url, anIdentity())
    await expect.poll(() => edge.homes).toBeGreaterThan(0)
    await new Promise((resolve) => setTimeout(resolve, 1_500))

    // The backoff starts at half a second and doubles. With jitter, the attempts come after 0.25,
    // 0.75 and 1.75 s on average.
    expect(edge.homes).toBeLessThan(10)

    // Closing must not wait for a timeout, so it has to finish although no new timer fires.
    vi.useFakeTimers({ toFake: ['setTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    await waypost.close()
  })
})

describe('a client that gets mail from a malicious peer', () => {
  it('shares its access key with a sender only when it writes back to that sender', async () => {
    const [alice, bob] = [await opens(), await opens()]
    const kinds: string[] = []
    edge.lies.put = (mailbox, { proof }) => {
      if (mailbox === bob.id) {
        kinds.push(proof.kind)
      }

      return undefined
    }

    await alice.mail.send('one', { to: bob.id })
    await expect.poll(() => alice.receipts.some(({ state }) => state === 'handled')).toBe(true)
    await alice.mail.send('two', { to: bob.id })
    await bob.mail.send('welcome', { to: alice.id })
    await expect.poll(alice.messages).toEqual(['welcome'])
    await alice.mail.send('three', { to: bob.id })
    expect(kinds.slice(0, 2)).toEqual(['proofOfWork', 'proofOfWork'])
    expect(kinds.at(-1)).toBe('access')
  })
})

it("the client sends receipts to the sender's real mailbox even if the sender names someone else's", async () => {
  const [alice, bob, carol, mallory] = [
    await opens(),
    await opens(),
    await opens(),
    await newOwner(),
  ]

  const seals = await attacker(bob, { as: mallory, mailbox: parsePeerId(carol.id) })
  const targets = new Set<string>()
  edge.lies.put = (mailbox) => void targets.add(mailbox)

  for (let n = 0; n < 6; n++) {
    bob.box.ownerSocket?.envelopes([await seals({ ...said(n), accessKey: mallory.accessKey })])
  }

  await alice.mail.send('honest', { to: bob.id })
  await expect.poll(() => alice.receipts.length).toBeGreaterThan(0)
  await expect.poll(() => targets).toEqual(new Set([bob.id, alice.id, mallory.text]))
})

it('the inbox retains all mail until the first listener is added', async () => {
  const [alice, bob] = [await opens(), await opens()]
  bob.stopListening()
  const sent = Array.from({ length: 20 }, (_, i) => i)
  for (const i of sent) {
    await alice.mail.send([i, new Uint8Array(890 * KIB)], { to: bob.id })
  }

  await expect.poll(() => bob.status()?.inbox).toBe(sent.length)
  bob.listen()
  await expect.poll(() => bob.messages().map((message) => (message as [number])[0])).toEqual(sent)
})

describe('a client with ten thousand unknown senders', () => {
  describe('with a table that is full of contacts', () => {
    /** The oldest contact has distrusted its sessions, as after the removal of a device. */
    async function fillWithContacts() {
      const suite = await openSuite()
      const clock = { dateMs: Date.now() }
      const [me, storage] = [await newOwner(), memoryStorage()]
      const state = await MailState.open(suite, me, storage, suite.random(32), () => clock.dateMs)

      const contacts = Array.from({ length: MAIL_PEERS_MAX }, () => peerIdText(suite.random(32)))
      for (const [index, contact] of contacts.entries()) {
        const { sessionRecord: blank } = state.getDevice(contact)
        const sessionRecord = { ...blank, sendsOnlyIfVerified: index === 0 }
        state.updateDevice(contact, { isContact: true, sessionRecord }, new Map())
        clock.dateMs += 1
      }

      const makeRoom = () => state.makeRoom(new Map(), () => undefined)
      return { state, clock, contacts, makeRoom }
    }

    it('evicts none that has been used lately', async () => {
      const { makeRoom } = await fillWithContacts()
      expect(makeRoom()).toBe(false)
    })

    it('evicts the one that has been unused the longest, unless it distrusts sessions', async () => {
      const { state, clock, contacts, makeRoom } = await fillWithContacts()
      clock.dateMs += MAIL_CONTACT_UNUSED_MS

      expect(makeRoom()).toBe(true)
      expect(contacts.filter((contact) => !state.knowsDevice(contact))).toEqual([contacts[1]])
    })
  })

  it('evicts unknown senders to make room for new ones, but neither another user nor a peer that it has written to', async () => {
    const storage = memoryStorage()
    const suite = await openSuite()
    const { id, key } = await newOwner()
    const state = await MailState.open(suite, { id, key }, storage, suite.random(32))
    const friend = peerIdText(suite.random(32))
    const changes: Changes = new Map()
    state.updateDevice(friend, { ...state.getDevice(friend), isContact: true }, changes)

    const bot = peerIdText(suite.random(32))
    const findUser = (peer: string) => (peer === bot ? 'bot' : undefined)
    state.updateDevice(bot, {}, changes)

    for (let n = 0; n < MAIL_PEERS_MAX + 10; n++) {
      const stranger = peerIdText(suite.random(32))
      expect(state.makeRoom(changes, findUser)).toBe(true)
      state.updateDevice(stranger, state.getDevice(stranger), changes)
    }

    expect([state.sessionRecords.length, state.knowsDevice(friend)]).toEqual([MAIL_PEERS_MAX, true])
    expect(state.knowsDevice(bot)).toBe(true)
  })
})

/** Sends the envelopes like an honest mailbox, which waits for acknowledgements. */
function pushesInWindow(box: Box, envelopes: readonly HostileEnvelope[]): void {
  let next = 0
  const timer = setInterval(() => {
    const ownerSocket = box.ownerSocket
    if (ownerSocket === undefined) {
      return
    }

    for (; next < envelopes.length && next - box.taken < WINDOW_ENVELOPES; next++) {
      const item = envelopes[next] as HostileEnvelope
      box.envelopes.push(item)
      ownerSocket.envelopes([item])
    }

    if (next === envelopes.length) {
      clearInterval(timer)
    }
  }, 5)

  timers.add(timer)
}
