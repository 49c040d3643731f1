// Hostile members against the keys of a room. proofs/room-keys.pv has the rules about who
// gets a key. These tests cover the order of steps and the limits, which the model leaves out.

import { expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { Grant } from '../../../protocol/rooms/delivery/frames.ts'
import {
  FORMER_HOLDER_MS,
  type KeyHolder,
  type KeyMessage,
  RoomKeys,
} from '../../../protocol/rooms/delivery/keys.ts'
import { fixedSuite } from '../../core/crypto/golden.ts'
import { hmac, sha256, uint } from '../../core/crypto/node-crypto.ts'

const JOINED_AT_MS = 100

const createMember = (connectionId: string): KeyHolder => ({ connectionId, sinceMs: JOINED_AT_MS })
const [ada, mallory] = [createMember('ada'), createMember('mallory')]

/** Our keys, in a room with Ada, Mallory and by default ten others. We are the oldest member. */
function enterRoom({ others = '0123456789' } = {}) {
  const clock = { nowMs: 0, sinceMs: 1 }
  const sent: { to: KeyHolder; message: KeyMessage }[] = []

  const keys = new RoomKeys<KeyHolder>({
    suite: fixedSuite('key attacks'),
    random: () => 0,
    connectionId: 'own',
    sinceMs: () => clock.sinceMs,
    nowMs: () => clock.nowMs,
    isReachable: () => true,
    send: async (to, message) => sent.push({ to, message }) > 0,
    onWaiting() {},
  })

  for (const member of [ada, mallory, ...[...others].map(createMember)]) {
    keys.add(member)
  }

  return {
    keys,
    clock,
    give: (from: KeyHolder, grants: readonly Grant[]) =>
      keys.receive(from, { kind: 'keys', refused: [], grants }),
    refuse: (from: KeyHolder, id: string) =>
      keys.receive(from, { kind: 'keys', refused: [id], grants: [] }),
    ask: (from: KeyHolder, ids: readonly string[]) =>
      keys.receive(from, { kind: 'keysWanted', isFromSender: false, ids }),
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
  return { id: toBase64url(id.subarray(0, 16)), grant }
}

it('does not answer the open request of a member whom it is removing', async () => {
  const { keys, give, ask, grantsTo } = enterRoom()
  const before = createKey('before')
  await give(ada, [before.grant])
  await keys.find(before.id, mallory, 'messages')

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
  expect((await forAda)?.id).toBe(id)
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
