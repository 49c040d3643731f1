// Tests a y-websocket room from inside the runtime: hibernation, row writes and limits.

import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { applyUpdate, Doc } from 'yjs'
import { createToken } from '../../../../client/features/server/index.ts'
import {
  AWARENESS_QUERY,
  awarenessFrame,
  parseYjsFrame,
  syncFrame,
} from '../../../../protocol/features/compat/y-websocket/frames.ts'
import { deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { CLOSED, TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { compatClient } from '../../../support/edge/compat-client.ts'
import { later, testCompatRules } from '../../../support/edge/compat-rules.ts'

const objectOf = (room: string) =>
  (env as unknown as { COMPAT_OBJECTS: DurableObjectNamespace }).COMPAT_OBJECTS.getByName(
    `default/y-websocket/${room}`,
  )

async function open(room: string) {
  const client = await compatClient(`y-websocket/${room}`)
  const frames = () =>
    client.frames.map((data) => parseYjsFrame(new Uint8Array(data as ArrayBuffer)))
  const count = (kind: string) => frames().filter((frame) => frame?.kind === kind).length
  const entries = () =>
    frames().flatMap((frame) => (frame?.kind === 'awareness' ? frame.entries : []))

  return { ...client, frames, count, entries }
}

function keystrokes(count: number): readonly Uint8Array[] {
  const doc = new Doc()
  const frames: Uint8Array[] = []
  doc.on('update', (update) => frames.push(syncFrame('update', update)))

  for (let i = 0; i < count; i++) {
    doc.getText().insert(i, 'a')
  }

  return frames
}

it('after hibernation a new client gets the awareness states, and a closed socket leaves no stale state', async () => {
  const [alice, bob] = [await open('sleepy'), await open('sleepy')]
  const entry = { client: 4_000_000_000, clock: 3, state: '{}' }
  alice.socket.send(awarenessFrame([entry]))
  await expect.poll(bob.entries).toEqual([entry])

  // Real clients echo the awareness states that they receive. After Bob's echo, the state must
  // still belong to Alice's socket.
  bob.socket.send(awarenessFrame([entry]))
  bob.socket.send(AWARENESS_QUERY)
  await expect.poll(bob.entries).toEqual([entry, entry])
  await evictDurableObject(objectOf('sleepy'))
  const carol = await open('sleepy')
  await expect.poll(() => alice.count('query')).toBe(1)
  alice.socket.send(awarenessFrame([entry]))
  await expect.poll(carol.entries).toEqual([entry])
  await evictDurableObject(objectOf('sleepy'))
  alice.socket.close(1000)
  await expect.poll(carol.entries).toEqual([entry, { ...entry, state: null }])
})

it('a burst of updates is stored with only a few writes, and small changes share a row', async () => {
  const alice = await open('rows')
  const copy = new Doc()

  for (const frame of keystrokes(510)) {
    alice.socket.send(frame)
  }

  await expect
    .poll(() => {
      for (const frame of alice.frames()) {
        if (frame?.kind === 'update') {
          applyUpdate(copy, frame.bytes)
        }
      }

      return copy.getText().length
    })
    .toBe(510)

  expect(alice.count('update')).toBeLessThan(100)
  const rows = await runInDurableObject(objectOf('rows'), (_, { storage }) =>
    storage.sql.exec('SELECT id FROM updates').toArray(),
  )
  expect(rows.length).toBeLessThanOrEqual(2)
})

it('opening an empty document stores nothing', async () => {
  await open('empty')
  expect(
    await runInDurableObject(objectOf('empty'), (_, { storage }) => [...storage.kv.list()]),
  ).toEqual([])
})

it('the room requests the missing edits when an update depends on edits that it does not have', async () => {
  const alice = await open('gap')
  for (const frame of keystrokes(2).slice(1)) {
    alice.socket.send(frame)
  }

  await expect.poll(() => alice.count('state-vector')).toBe(2)
  expect(alice.count('update')).toBe(0)
})

it('a socket receives no update after its access has ended', () =>
  deployedWith(CLOSED, async () => {
    const until = async (ms: number) =>
      open(
        `expiry?token=${await createToken(TOKEN_SECRET, { expiresAt: new Date(Date.now() + ms) })}`,
      )
    const [expired, alice] = [await until(10_000), await until(60_000)]
    await evictDurableObject(objectOf('expiry'))
    await later(11_000, async () => {
      for (const frame of keystrokes(1)) {
        alice.socket.send(frame)
      }

      expect(await expired.closed).toBe('lease-ended')
    })

    expect(expired.count('update')).toBe(0)
  }))

testCompatRules({
  name: 'y-websocket',
  pattern: '/compat/y-websocket/:room',
  path: () => '/compat/y-websocket/rules?',
  room: 'rules',
  frame: AWARENESS_QUERY,
  malformed: 'text',
})

/**
 * Stores an edit. Returns a function that advances the clock by some days, and resolves to true if
 * the edit is still stored.
 */
async function storeEdit(room: string, staysConnected = false) {
  const alice = await open(room)
  for (const frame of keystrokes(1)) {
    alice.socket.send(frame)
  }

  await expect.poll(() => alice.count('update')).toBe(1)

  if (!staysConnected) {
    alice.socket.close(1000)
    await alice.closed
  }

  return async (days: number) => {
    await runInDurableObject(objectOf(room), (_, { storage: { kv } }) => {
      const usedAtMs = kv.get<number>('used-at')
      if (usedAtMs !== undefined) {
        kv.put('used-at', usedAtMs - days * 86_400_000)
      }
    })

    await runDurableObjectAlarm(objectOf(room))
    return runInDurableObject(
      objectOf(room),
      (_, { storage }) =>
        storage.sql.exec("SELECT 1 FROM sqlite_master WHERE name = 'updates'").toArray().length > 0,
    )
  }
}

it('an open edge deletes a document after 30 days without a client', async () => {
  const isStoredAfter = await storeEdit('idle')
  expect(await isStoredAfter(30)).toBe(true)
  expect(await isStoredAfter(2)).toBe(false)
  expect(await (await storeEdit('idle'))(0), 'the name can be used again').toBe(true)
})

it('a document with a connected client does not expire', async () => {
  expect(await (await storeEdit('busy', true))(31)).toBe(true)
})

it('a document does not expire after it was opened on a closed edge', async () => {
  const isStoredAfter = await storeEdit('closed')
  await deployedWith(CLOSED, async () => {
    const bob = await open(`closed?token=${await createToken(TOKEN_SECRET, {})}`)
    bob.socket.close(1000)
    await bob.closed
  })

  expect(await isStoredAfter(31)).toBe(true)
})
