// Hostile members against the keys and frames of a room. proofs/room-keys.pv models the rules about
// who gets a key. These tests check that the code follows them, and cover the order of steps and
// the limits, which the model leaves out.

import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { checkCredentials, type Verify } from '../../../protocol/core/identity/credentials.ts'
import { type Grant, readFrame, sealFrame } from '../../../protocol/rooms/delivery/frames.ts'
import {
  FORMER_HOLDER_MS,
  type KeyHolder,
  type KeyMessage,
  RoomKeys,
} from '../../../protocol/rooms/delivery/keys.ts'
import { fixedSuite } from '../../core/crypto/golden.ts'
import { goldenEndpoint } from '../../core/crypto/golden-endpoint.ts'
import { hmac, sha256, uint } from '../../core/crypto/node-crypto.ts'
import { fieldOf } from '../../support/released.ts'
import { flipped } from '../../support/tampering.ts'

const JOINED_AT_MS = 100
const LEFT_AT_MS = 200
const SHARED_LIFETIME_MS = 480_000
const RETENTION_MS = 120_000

const createMember = (connectionId: string): KeyHolder => ({ connectionId, sinceMs: JOINED_AT_MS })
const [ada, mallory] = [createMember('ada'), createMember('mallory')]

/** Resolves to undefined instead of waiting for a key that has not been given. */
const atOnce = <Key>(finding: Promise<Key>) => Promise.race([finding, nextTurn(undefined)])

/** Our keys, in a room with Ada, Mallory and by default ten others. We are the oldest member. */
function enterRoom({ others = '0123456789', unreachable = [] as KeyHolder[], draw = 0 } = {}) {
  const clock = { nowMs: 0, sinceMs: 1 }
  const sent: { to: KeyHolder; message: KeyMessage }[] = []

  const keys = new RoomKeys<KeyHolder>({
    suite: fixedSuite('key attacks'),
    random: () => draw,
    connectionId: 'own',
    sinceMs: () => clock.sinceMs,
    nowMs: () => clock.nowMs,
    isReachable: (member) => !unreachable.includes(member),
    send: async (to, message) => sent.push({ to, message }) > 0,
    onWaiting() {},
  })

  for (const member of [ada, mallory, ...[...others].map(createMember)]) {
    keys.add(member)
  }

  return {
    keys,
    clock,
    sendingId: async () => (await keys.forSending('messages')).id,
    give: (from: KeyHolder, grants: readonly Grant[]) =>
      keys.receive(from, { kind: 'keys', refused: [], grants }),
    refuse: (from: KeyHolder, id: string) =>
      keys.receive(from, { kind: 'keys', refused: [id], grants: [] }),
    ask: (from: KeyHolder, ids: readonly string[]) =>
      keys.receive(from, { kind: 'keysWanted', isFromSender: false, ids }),
    askedMembers: () =>
      sent.flatMap(({ to, message }) => (message.kind === 'keysWanted' ? to : [])),
    refusals: () => sent.flatMap(({ message }) => (message.kind === 'keys' ? message.refused : [])),
    grantsTo: (member: KeyHolder) =>
      sent.flatMap(({ to, message }) =>
        to === member && message.kind === 'keys' ? message.grants : [],
      ),
  }
}

/** A key that another member has made. It is shared, unless it names readers. */
function createKey(name: string, { madeAtMs = JOINED_AT_MS, readers = [] }: Partial<Grant> = {}) {
  const secret = new Uint8Array(sha256(name))
  const presencePart = hmac(secret, 'waypost/1 room presence part')
  const id = hmac(presencePart, 'waypost/1 room key id', uint(8, madeAtMs), JSON.stringify(readers))

  const grant: Grant = { isWhole: true, secret, madeAtMs, usableMs: 400_000, readers }
  const presenceGrant: Grant = { ...grant, isWhole: false, secret: new Uint8Array(presencePart) }
  return { id: toBase64url(id.subarray(0, 16)), grant, presenceGrant }
}

it('does not answer the open request of a member whom it is removing', async () => {
  const { keys, give, ask, grantsTo } = enterRoom()
  const before = createKey('before')
  await give(ada, [before.grant])
  await atOnce(keys.find(before.id, mallory, 'messages'))

  // The key that was made because of the ban has overtaken the edge's news of it.
  const bannedAtMs = JOINED_AT_MS + 1
  const after = createKey('after', { madeAtMs: bannedAtMs })
  await give(ada, [after.grant])
  await ask(mallory, [after.id])
  keys.remove(mallory, bannedAtMs, { isBanned: true })

  expect(grantsTo(mallory)).toEqual([])
})

it("does not let a member suppress another's frame by refusing its key", async () => {
  const { keys, give, refuse } = enterRoom()
  const { id, grant } = createKey('of Ada')

  const forMallory = keys.find(id, mallory, 'messages')
  const forAda = keys.find(id, ada, 'messages')
  await refuse(mallory, id)
  expect(await forMallory).toBeUndefined()

  await give(ada, [grant])
  expect((await atOnce(forAda))?.id).toBe(id)
})

describe("another member's refusal of a key", () => {
  /** We are the youngest member, so we first ask Mallory, who is our parent in the tree. */
  async function waitForKeyOfAda(unreachable: KeyHolder[] = []) {
    const room = enterRoom({ unreachable, draw: 0.5 }) // A random choice does not fall on Ada.
    const { id, grant } = createKey('of Ada')
    room.clock.sinceMs = JOINED_AT_MS + 1

    const finding = room.keys.find(id, ada, 'messages')
    await nextTurn()

    const refuseTwice = async (from: KeyHolder) => {
      for (const _ of [1, 2]) {
        await room.refuse(from, id)
        await nextTurn()
      }
    }

    return { ...room, id, grant, finding, refuseTwice }
  }

  it("makes us ask the key's sender, once", async () => {
    const { refuseTwice, askedMembers } = await waitForKeyOfAda()
    await refuseTwice(mallory)

    expect(askedMembers()).toEqual([mallory, ada])
  })

  it('does not end the wait', async () => {
    const { refuseTwice, give, grant, finding, id } = await waitForKeyOfAda()
    await refuseTwice(mallory)
    await give(ada, [grant])

    expect((await atOnce(finding))?.id).toBe(id)
  })

  it('is ignored if we have not asked that member', async () => {
    const { refuseTwice, askedMembers } = await waitForKeyOfAda()
    await refuseTwice(createMember('stranger'))

    expect(askedMembers()).toEqual([mallory])
  })

  it('is ignored if we cannot reach the sender', async () => {
    const { refuseTwice, askedMembers } = await waitForKeyOfAda([ada])
    await refuseTwice(mallory)

    expect(askedMembers()).toEqual([mallory])
  })
})

it('ends the waits of all senders for a key when the room closes', async () => {
  const { keys } = enterRoom()
  const { id } = createKey('lost')

  const waits = [mallory, ada].map((sender) => keys.find(id, sender, 'messages'))
  keys.close()

  expect(await Promise.all(waits)).toEqual([undefined, undefined])
})

it('soon replaces its shared key after an absence in which it may have missed a leave', async () => {
  const { keys, clock } = enterRoom()
  keys.onEntered()
  const before = await keys.forSending('messages')

  // The edge has resumed our stay, and so has told us of every leave.
  keys.onEntered()
  clock.nowMs += FORMER_HOLDER_MS
  expect((await keys.forSending('messages')).id).toBe(before.id)

  clock.sinceMs++
  keys.onEntered()
  clock.nowMs += FORMER_HOLDER_MS
  expect((await keys.forSending('messages')).id).not.toBe(before.id)
})

it('keeps only so many keys that it has not asked for, and still gets those that it needs', async () => {
  const { keys, give, ask, grantsTo } = enterRoom()
  const flood = Array.from({ length: 5_000 }, (_, at) => createKey(`flood ${at}`).grant)
  for (let at = 0; at < flood.length; at += 1_000) {
    const grants = flood.slice(at, at + 1_000).map((grant) => ({ ...grant, usableMs: 0 }))
    await give(mallory, grants)
  }

  const surplus = createKey('surplus')
  await give(mallory, [surplus.grant])
  await ask(ada, [surplus.id])
  expect(grantsTo(ada)).toEqual([])

  const ownChoice = await keys.forSending('messages')
  await ask(ada, [ownChoice.id])
  expect(ownChoice.id).not.toBe(surplus.id)
  expect(grantsTo(ada)).toHaveLength(1)
})

it('ignores a key with more readers than a small room has members', async () => {
  const { give, ask, grantsTo } = enterRoom()
  const { id, grant } = createKey('bloated', { readers: ['ada', ...'0123456789'] })

  await give(mallory, [grant])
  await ask(ada, [id])

  expect(grantsTo(ada)).toEqual([])
})

it('sends with no key from before it has excluded a member by itself', async () => {
  const { keys, clock, give } = enterRoom()
  keys.remove(mallory, 0, { isBanned: true })
  clock.nowMs += 1_000

  // Its date is that of the roster, which a feature's ban does not change.
  const older = createKey('that Mallory has')
  await give(ada, [older.grant])

  expect((await keys.forSending('messages')).id).not.toBe(older.id)
})

it('sends with a key that it had first been given only for reading', async () => {
  const { keys, give } = enterRoom()
  const { id, grant } = createKey('given twice')

  await give(mallory, [{ ...grant, usableMs: 0 }])
  await give(ada, [grant])

  expect((await keys.forSending('messages')).id).toBe(id)
})

it('still gives out its own key after a flood of keys', async () => {
  const { keys, give, ask, grantsTo } = enterRoom({ others: '' })
  for (const round of [0, 1, 2, 3, 4]) {
    const flood = Array.from({ length: 1_000 }, (_, at) => createKey(`flood ${round} ${at}`).grant)
    await give(mallory, flood)
  }

  const { id } = await keys.forSending('messages')
  await ask(ada, [id])

  // It is sent when it is made, and again when Ada asks.
  expect(grantsTo(ada)).toHaveLength(2)
})

describe('after a member has gone', () => {
  it('a shared key lasts for 30 seconds, and not at all after a ban', async () => {
    const { keys, clock, sendingId } = enterRoom()
    const first = await sendingId()

    keys.remove(ada, LEFT_AT_MS, { isBanned: false })
    expect(await sendingId()).toBe(first)

    clock.nowMs += FORMER_HOLDER_MS
    const second = await sendingId()
    expect(second).not.toBe(first)

    keys.remove(mallory, LEFT_AT_MS + 1, { isBanned: true })
    expect(await sendingId()).not.toBe(second)
  })

  it.each([
    ['just now', 0, 1],
    ['20 seconds ago', 20_000, 1],
    ['30 seconds ago', 30_000, 1],
    ['long ago, like many others', 30_000, 20],
  ])('a key from before its leave %s gets no more time when another leaves', async (...row) => {
    const [, agoMs, count] = row
    const { keys, clock, give, sendingId } = enterRoom()
    for (let left = 0; left < count; left++) {
      keys.remove(undefined, LEFT_AT_MS + left, { isBanned: false })
    }

    clock.nowMs += agoMs
    keys.remove(mallory, LEFT_AT_MS + count, { isBanned: false })
    const { id, grant } = createKey('older', { madeAtMs: LEFT_AT_MS + count - 2 })
    await give(ada, [grant])

    clock.nowMs = FORMER_HOLDER_MS
    expect(await sendingId()).not.toBe(id)
    expect(fieldOf(keys, '#leaves')).toHaveLength(2)
  })

  it("a key from before its ban does not get the time of others' later leaves", async () => {
    const { keys, give, sendingId } = enterRoom()
    keys.remove(mallory, LEFT_AT_MS, { isBanned: true })
    keys.remove(undefined, LEFT_AT_MS + 1, { isBanned: false })
    keys.remove(undefined, LEFT_AT_MS + 2, { isBanned: false })

    const { id, grant } = createKey('older')
    await give(ada, [grant])
    expect(await sendingId()).not.toBe(id)
  })

  it.each([
    ['a ban by the edge', LEFT_AT_MS, true],
    ['a leave without a date', 0, false],
  ])('a key whose maker had seen %s is used', async (_, atMs, isBanned) => {
    const { keys, give, sendingId } = enterRoom()
    const { id, grant } = createKey('newer', { madeAtMs: Math.max(atMs, JOINED_AT_MS) })

    keys.remove(mallory, atMs, { isBanned })
    await give(ada, [grant])

    expect(await sendingId()).toBe(id)
  })

  it.each([
    [0, false],
    [1, true],
  ])('a key that is %i ms younger than our own exclusion is used: %s', async (ms, isUsed) => {
    const { keys, clock, give, sendingId } = enterRoom()
    keys.remove(mallory, 0, { isBanned: true })

    const { id, grant } = createKey('made meanwhile')
    clock.nowMs += SHARED_LIFETIME_MS - grant.usableMs + ms
    await give(ada, [grant])

    expect((await sendingId()) === id).toBe(isUsed)
  })

  it('our own key is replaced by one without that reader, but not again at its ban', async () => {
    const { keys, sendingId } = enterRoom({ others: '' })
    await sendingId()

    keys.remove(mallory, LEFT_AT_MS, { isBanned: false })
    const { id, readers } = await keys.forSending('messages')
    keys.remove(undefined, LEFT_AT_MS + 1, { isBanned: true })

    expect([readers, await sendingId()]).toEqual([['own', 'ada'], id])
  })

  it('its keys are passed on for two more minutes, however old they are', async () => {
    const { keys, clock, give, ask, grantsTo } = enterRoom({ others: '' })
    const { id, grant } = createKey('own', { readers: ['mallory', 'own', 'ada'] })
    await give(mallory, [{ ...grant, usableMs: 0 }])
    await atOnce(keys.find(id, mallory, 'presence'))

    clock.nowMs += SHARED_LIFETIME_MS
    keys.remove(mallory, LEFT_AT_MS, { isBanned: false })

    for (const ms of [RETENTION_MS, 1]) {
      clock.nowMs += ms
      await ask(ada, [id])
      expect(grantsTo(ada)).toMatchObject([{ isWhole: true }])
    }
  })

  it('a late frame of its own does not make us keep its key for good', async () => {
    const { keys, clock, give, ask, grantsTo } = enterRoom({ others: '' })
    const { id, grant } = createKey('own', { readers: ['mallory', 'own', 'ada'] })
    await give(mallory, [{ ...grant, usableMs: 0 }])
    keys.remove(mallory, LEFT_AT_MS, { isBanned: false })
    await atOnce(keys.find(id, mallory, 'messages'))

    clock.nowMs += RETENTION_MS + 1
    await ask(ada, [id])

    expect(grantsTo(ada)).toEqual([])
  })
})

it.each([
  ['from someone who is not a member', createMember('stranger'), JOINED_AT_MS],
  ['that is dated ahead of our roster', mallory, JOINED_AT_MS + 1],
])('reads with a key %s, but does not send with it', async (_, giver, madeAtMs) => {
  const { keys, give, sendingId } = enterRoom()
  const { id, grant } = createKey('suspect', { madeAtMs })
  await give(giver, [grant])

  expect((await atOnce(keys.find(id, ada, 'messages')))?.id).toBe(id)
  expect(await sendingId()).not.toBe(id)
})

it("keeps a member's own key for as long as it is the latest whole one that it has made", async () => {
  const { clock, give, ask, grantsTo } = enterRoom({ others: '' })
  const readers = ['mallory', 'own', 'ada']
  const latest = createKey('latest', { readers })
  const ofAda = createKey('of Ada', { readers: readers.toReversed() })

  await give(mallory, [{ ...latest.grant, usableMs: 0 }])
  await give(mallory, [createKey('partial', { readers }).presenceGrant])
  await give(mallory, [{ ...ofAda.grant, usableMs: 0 }])
  clock.nowMs += RETENTION_MS + 1
  await ask(ada, [latest.id, ofAda.id])

  expect(grantsTo(ada).map(({ secret }) => secret)).toEqual([latest.grant.secret])
})

describe('a member that asks for a key', () => {
  it('gets an own key only as its reader, and otherwise at most the part for presence', async () => {
    const { keys, give, ask, grantsTo } = enterRoom({ others: '' })
    const { id, grant, presenceGrant } = createKey('of Ada', { readers: ['ada', 'own'] })
    await give(ada, [grant])
    await ask(mallory, [id])
    expect(grantsTo(mallory)).toEqual([])

    await atOnce(keys.find(id, ada, 'presence'))
    expect(grantsTo(mallory)).toEqual([{ ...presenceGrant, usableMs: 0 }])
  })

  it("gets no part of a shared key until we have seen all that the key's maker had seen", async () => {
    const { keys, give, ask, grantsTo } = enterRoom()
    const { id, grant } = createKey('ahead', { madeAtMs: LEFT_AT_MS })
    await give(ada, [grant])
    await atOnce(keys.find(id, ada, 'presence'))
    await ask(mallory, [id])
    expect(grantsTo(mallory)).toEqual([])

    keys.see(LEFT_AT_MS)
    await ask(ada, [id])
    expect(grantsTo(ada)).toMatchObject([{ isWhole: true }])
  })

  it.each([
    { as: 'a helper', isFromSender: false, expected: ['forOthers'] },
    { as: 'their sender', isFromSender: true, expected: ['forOthers', 'unknown'] },
  ] as const)('is refused only the keys that we will never give, as $as', async (row) => {
    const { keys, give, refusals } = enterRoom()
    const all = {
      shared: createKey('shared'),
      forMallory: createKey('for Mallory', { readers: ['ada', 'own', 'mallory'] }),
      forOthers: createKey('for others', { readers: ['ada', 'own'] }),
      unknown: createKey('unknown'),
    }
    await give(ada, [all.shared.grant, all.forMallory.grant, all.forOthers.grant])

    const ids = Object.values(all).map(({ id }) => id)
    await keys.receive(mallory, { kind: 'keysWanted', isFromSender: row.isFromSender, ids })

    expect(refusals()).toEqual(row.expected.map((name) => all[name].id))
  })

  it('goes on waiting if we have only the part for presence', async () => {
    const { give, ask, grantsTo } = enterRoom()
    const { id, grant, presenceGrant } = createKey('in two parts')
    await give(mallory, [presenceGrant])
    await ask(ada, [id])
    await give(mallory, [grant])

    expect(grantsTo(ada)).toMatchObject([{ isWhole: true }])
  })

  it.each(['grant', 'presenceGrant'] as const)('gets our own copy of a %s', async (kind) => {
    const { keys, give, ask, grantsTo } = enterRoom()
    const { id, [kind]: grant } = createKey('copied')
    const frame = grant.secret.slice()

    await give(mallory, [{ ...grant, secret: frame }])
    frame.fill(0)
    await atOnce(keys.find(id, mallory, 'presence'))
    await ask(ada, [id])

    expect(grantsTo(ada)).toMatchObject([{ secret: grant.secret }])
  })
})

describe('a frame', async () => {
  const suite = fixedSuite('frames')
  const sender = await goldenEndpoint('ada', 'ephemeral')
  const { connectionKey, session } = sender
  const verify = (await checkCredentials(suite, sender, connectionKey.credentials)) as Verify

  const origin = { room: 'lobby', session, stay: 1 }
  const content = { cipher: await suite.gcm.key(suite.random(32)), plaintext: utf8('hello') }
  const encrypted = { keyId: suite.random(16), nonce: suite.random(12) }
  const header = { kind: 'unreliable', version: 1, ...encrypted } as const

  async function open(from: typeof origin, bytes: Uint8Array) {
    const frame = readFrame(from, bytes)
    return frame && [await frame.verify(verify), await frame.decrypt(content.cipher)]
  }

  it('opens only unchanged, and only in its own room, session and stay', async () => {
    const bytes = await sealFrame(connectionKey, origin, header, content)
    expect(await open(origin, bytes)).toEqual([true, utf8('hello')])

    for (const other of [{ room: 'vault' }, { session: flipped(session, 0) }, { stay: 2 }]) {
      expect(await open({ ...origin, ...other }, bytes)).toEqual([false, undefined])
    }

    expect(await open(origin, flipped(bytes, 8))).toEqual([false, undefined])
    expect(await open(origin, bytes.subarray(0, 70))).toBeUndefined()
  })

  it('without content is signed too, and decrypts to nothing', async () => {
    const mark = { number: 1, seenAtMs: 0 }
    const place = { mark, previousSeenAtMs: 0, priority: 'normal', after: 0 } as const
    const bytes = await sealFrame(connectionKey, origin, { kind: 'notice', ...place })

    expect(await open(origin, bytes)).toEqual([true, undefined])
  })
})
