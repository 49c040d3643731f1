// Tests the exact effects and deadlines of a group session, its sender and its receivers, one event
// at a time.

import { afterEach, describe, expect, it, vi } from 'vitest'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import {
  associatedData,
  pad,
  writeFrame,
  writeService,
} from '../../../protocol/core/group-encryption/frames.ts'
import { GroupSession } from '../../../protocol/core/group-encryption/group-session.ts'
import { ReceiverChain, SenderChain } from '../../../protocol/core/group-encryption/key-chain.ts'
import { BROADCAST_HELD_MS } from '../../../protocol/core/group-encryption/limits.ts'
import {
  BROADCAST_DEPARTED_MS,
  BROADCAST_EARLY_MS,
  BROADCAST_GENERATIONS_MAX,
  BROADCAST_HELD_BYTES_MAX,
  BROADCAST_REPLACED_MS,
  BufferBudget,
} from '../../../protocol/core/group-encryption/receiver.ts'
import {
  BROADCAST_GENERATION_MAX,
  BROADCAST_GENERATION_MS,
  BroadcastSender,
  KEY_RESPONSE_INTERVAL_MS,
} from '../../../protocol/core/group-encryption/sender.ts'
import { LINK_OVERHEAD_BYTES } from '../../../protocol/core/link/limits.ts'
import { isErased } from '../crypto/erasure.ts'
import { suiteOf } from '../crypto/suites.ts'
import { fakeEd25519 } from './members.ts'

const suite = await suiteOf('native')
const context = { suite, ed25519: fakeEd25519, tag: suite.random(32) }
const dropped = (reason: string, from = 'ada') => [{ kind: 'drop', from, reason }]
const DELIVERED = [{ kind: 'deliver', from: 'ada', data: NO_BYTES }]

afterEach(() => void vi.restoreAllMocks())

/** Returns the key message of a new chain of Ada's, and a function that encrypts its next frame. */
async function generation() {
  const chain = new SenderChain(suite, await fakeEd25519.signingKey(suite.random(32)), 0)
  const frame = async () => {
    const { position } = chain
    return writeFrame(
      position,
      await chain.seal(associatedData(context.tag, utf8('ada'), position), pad(NO_BYTES)),
    )
  }
  return { key: writeService(context.tag, 'key', chain.position, chain.key), frame }
}

async function bobWithAda(ed25519 = fakeEd25519) {
  const bob = new GroupSession({ ...context, ed25519 }, 'bob')
  await bob.arrived('ada', 0)
  return bob
}

describe('a session', () => {
  it('does not treat itself or a stranger as a member', async () => {
    const [bob, { key, frame }] = [new GroupSession(context, 'bob'), await generation()]
    for (const call of [bob.arrived('bob', 0), bob.departed('eve', 0), bob.broadcast(NO_BYTES, 0)])
      expect(await call).toEqual([])
    expect(await bob.receiveService('bob', key, 0)).toEqual(dropped('not-a-member', 'bob'))
    expect(await bob.receiveService('ada', key.subarray(1), 0)).toEqual(dropped('malformed'))
    await bob.receiveService('ada', key, 0)
    await bob.departed('ada', 1)
    expect(await bob.receiveFrame('ada', await frame(), 1)).toEqual(dropped('not-a-member'))
    expect([await bob.wake(BROADCAST_EARLY_MS - 1), bob.wakeAtMs]).toEqual([[], BROADCAST_EARLY_MS])
    expect(await bob.arrived('ada', BROADCAST_EARLY_MS - 1)).toEqual([])
    expect(await bob.receiveFrame('ada', await frame(), BROADCAST_EARLY_MS)).toEqual(DELIVERED)
  })

  it('copies its input, and erases its copy of a key message', async () => {
    const [bob, { key, frame }] = [await bobWithAda(), await generation()]
    const copy = key.slice()
    await bob.receiveService('ada', Object.assign(key, { slice: () => copy }), 0)
    expect(isErased(copy)).toBe(true)
    const buffer = await frame()
    const receiving = bob.receiveFrame('ada', buffer, 0)
    buffer.fill(0)
    expect(await receiving).toEqual(DELIVERED)
  })

  it('drops a frame if the platform cannot verify its signature', async () => {
    const bob = await bobWithAda({
      ...fakeEd25519,
      verify: () => Promise.reject(new Error('invalid key')),
    })
    const { key, frame } = await generation()
    await bob.receiveService('ada', key, 0)
    expect(await bob.receiveFrame('ada', await frame(), 0)).toEqual(dropped('signature'))
    expect(bob.wakeAtMs).toBeUndefined()
  })
})

describe('a replaced key', () => {
  async function replaced() {
    const [bob, old, next] = [await bobWithAda(), await generation(), await generation()]
    for (const { key } of [old, next]) await bob.receiveService('ada', key, 0)
    return { bob, old, next }
  }

  it('works until its deadline, even if the session wakes earlier', async () => {
    const { bob, old } = await replaced()
    await bob.wake(BROADCAST_REPLACED_MS - 1)
    expect(await bob.receiveFrame('ada', await old.frame(), 0)).toEqual(DELIVERED)
    expect(bob.wakeAtMs).toBe(BROADCAST_REPLACED_MS)
  })

  it('is erased once its successor is used, and cannot be installed again while its id is remembered', async () => {
    const { bob, old, next } = await replaced()
    await bob.receiveFrame('ada', await next.frame(), 0)
    expect(await bob.receiveFrame('ada', await old.frame(), 0)).toEqual(dropped('key-erased'))
    expect(await bob.receiveService('ada', old.key, 0)).toEqual(dropped('key-erased'))
    for (let i = 0; i < 2 * BROADCAST_GENERATIONS_MAX; i++)
      await bob.receiveService('ada', (await generation()).key, 0)
    expect(await bob.receiveService('ada', old.key, 0)).toEqual([])
  })
})

describe('a frame without a key', () => {
  async function waiting() {
    const [bob, missing] = [await bobWithAda(), await generation()]
    await bob.receiveFrame('ada', await missing.frame(), 0)
    return { bob, missing }
  }

  it('waits until its deadline, and causes a request unless its own key arrives', async () => {
    const { bob } = await waiting()
    for (let i = 0; i < 2; i++) await bob.receiveService('ada', (await generation()).key, 0)
    expect([await bob.wake(BROADCAST_HELD_MS - 1), bob.wakeAtMs]).toEqual([[], BROADCAST_HELD_MS])
    expect(await bob.wake(BROADCAST_HELD_MS)).toMatchObject([
      ...dropped('no-key'),
      { kind: 'toMember' },
    ])
    const served = await waiting()
    expect(await served.bob.receiveService('ada', served.missing.key, 0)).toEqual(DELIVERED)
    expect(served.bob.wakeAtMs).toBeUndefined()
  })

  it('causes no request to a member that has left, and is dropped when that member is forgotten', async () => {
    const { bob, missing } = await waiting()
    await bob.departed('ada', 0)
    expect(await bob.wake(BROADCAST_HELD_MS)).toEqual(dropped('no-key'))
    await bob.receiveFrame('ada', await missing.frame(), BROADCAST_DEPARTED_MS - 1)
    expect(await bob.wake(BROADCAST_DEPARTED_MS)).toEqual(dropped('no-key'))
  })
})

it('a receiver that was lost requests no key if one has arrived in the meantime', async () => {
  const [bob, signer] = [await bobWithAda(), await fakeEd25519.signingKey(suite.random(32))]
  const chain = new SenderChain(suite, signer, 0)
  const far = { id: chain.id, counter: 1_000 }
  await bob.receiveService('ada', writeService(context.tag, 'key', chain.position, chain.key), 0)
  const frame = writeFrame(
    far,
    await chain.seal(associatedData(context.tag, utf8('ada'), far), pad(NO_BYTES)),
  )
  expect(await bob.receiveFrame('ada', frame, 0)).toEqual(dropped('too-far'))
  await bob.receiveService('ada', writeService(context.tag, 'key', far, chain.key), 0)
  expect(await bob.wake(BROADCAST_HELD_MS)).toEqual([])
})

it('a chain that may not skip any frames still opens the next one', async () => {
  const sender = new SenderChain(suite, await fakeEd25519.signingKey(suite.random(32)), 0)
  const receiver = new ReceiverChain(suite, fakeEd25519, sender.position, sender.key)
  const frame = async () => ({
    ...sender.position,
    sealed: await sender.seal(NO_BYTES, pad(NO_BYTES)),
  })
  const [first, second] = [await frame(), await frame()]
  expect(await receiver.open(NO_BYTES, second, () => false)).toBe('too-far')
  expect(await receiver.open(NO_BYTES, first, () => false)).toEqual(pad(NO_BYTES))
})

it('the buffer budget counts each item with its overhead', () => {
  const largest = BROADCAST_HELD_BYTES_MAX - LINK_OVERHEAD_BYTES
  expect([largest, largest + 1].map((bytes) => new BufferBudget().take(bytes))).toEqual([
    true,
    false,
  ])
})

describe('a sender', () => {
  const START_MS = 2 * BROADCAST_GENERATION_MS
  async function started() {
    const sender = new BroadcastSender(context, utf8('ada'))
    sender.arrived('bob')
    await sender.broadcast(NO_BYTES, START_MS)
    const sendsKey = async (laterMs: number) =>
      (await sender.broadcast(NO_BYTES, START_MS + laterMs)).length > 1
    return { sender, sendsKey }
  }

  it('replaces its key after an hour or after the maximum number of broadcasts', async () => {
    const { sendsKey } = await started()
    expect(await sendsKey(BROADCAST_GENERATION_MS - 1)).toBe(false)
    const position = { id: new Uint8Array(8), counter: BROADCAST_GENERATION_MAX }
    vi.spyOn(SenderChain.prototype, 'position', 'get').mockReturnValueOnce(position)
    expect([await sendsKey(0), await sendsKey(BROADCAST_GENERATION_MS)]).toEqual([true, true])
  })

  it('answers one key request per interval, even if the member is announced again, and erases its copies of the key', async () => {
    const { sender } = await started()
    const key = vi.spyOn(SenderChain.prototype, 'key', 'get')
    const answers = [0, KEY_RESPONSE_INTERVAL_MS - 1, KEY_RESPONSE_INTERVAL_MS].map((laterMs) => {
      sender.arrived('bob')
      return sender.respondToKeyRequest('bob', START_MS + laterMs) !== undefined
    })
    expect(answers).toEqual([true, false, true])
    expect(key.mock.results.map(({ value }) => isErased(value))).toEqual([true, true])
    sender.erase()
    expect(await sender.broadcast(NO_BYTES, START_MS)).toEqual([])
  })
})
