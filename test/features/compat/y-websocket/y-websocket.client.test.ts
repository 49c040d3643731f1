// Tests the unmodified y-websocket client against a real edge.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { WebsocketProvider } from 'y-websocket'
import { Doc, encodeStateAsUpdate } from 'yjs'
import { createToken } from '../../../../client/features/server/index.ts'
import {
  awarenessFrame,
  syncFrame,
} from '../../../../protocol/features/compat/y-websocket/frames.ts'
import { CLOSED, TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const url = () => `ws://127.0.0.1:${edge.port}/compat/y-websocket`

function open(room: string, params = {}) {
  const doc = new Doc()
  const provider = new WebsocketProvider(url(), room, doc, { disableBc: true, params })
  onTestFinished(() => {
    provider.destroy()
    doc.destroy()
  })
  const synced = new Promise((resolve) => provider.once('sync', resolve))
  const closed = new Promise((resolve) =>
    provider.once('connection-close', (event) => resolve(event?.reason)),
  )

  return { provider, doc, text: doc.getText(), synced, closed }
}

async function syncedPair(room: string) {
  const pair = [open(room), open(room)] as const
  await Promise.all(pair.map(({ synced }) => synced))
  return pair
}

async function storedText(room: string): Promise<string> {
  const { text, synced } = open(room)
  await synced
  return text.toString()
}

it('killing the edge loses no edit that was forwarded, and offline edits merge afterwards', async () => {
  const room = crypto.randomUUID()
  const [alice, bob] = await syncedPair(room)

  for (let i = 0; i < 520; i++) {
    alice.text.insert(i, `${i % 10}`)
  }

  await expect.poll(() => bob.text.length).toBe(520)
  await edge.kill()

  for (const { provider } of [alice, bob]) {
    provider.disconnect()
  }

  await edge.up()
  const before = bob.text.toString()
  expect(await storedText(room)).toBe(before)
  alice.text.insert(0, 'a')
  bob.text.insert(520, 'b')

  for (const { provider } of [alice, bob]) {
    provider.connect()
  }

  for (const { text } of [alice, bob]) {
    await expect.poll(() => text.toString()).toBe(`a${before}b`)
  }
})

it('a 4 MB document survives killing the edge, and an update that exceeds the limit is refused', async () => {
  const room = crypto.randomUUID()
  const [alice, bob] = await syncedPair(room)
  const content = '0123456789'.repeat(400_000)
  const received = new Promise((resolve) => bob.doc.once('update', resolve))
  alice.text.insert(0, content)
  await received
  bob.provider.disconnect()
  alice.text.insert(0, 'x'.repeat(1_500_000))
  expect(await alice.closed).toBe('too-large')
  expect(alice.provider.shouldConnect).toBe(false)
  await edge.restart({})
  expect((await storedText(room)) === content).toBe(true)
})

it("a client's awareness state is removed when its socket closes, and restored when it reconnects", async () => {
  const [alice, bob] = await syncedPair(crypto.randomUUID())
  const seen = () => bob.provider.awareness.getStates().get(alice.doc.clientID)

  // The timeout is short because clients resend their state after 15 s, which would hide a bug.
  const soon = { timeout: 10_000 }
  alice.provider.awareness.setLocalState({ name: 'Alice' })
  await expect.poll(seen, soon).toEqual({ name: 'Alice' })
  alice.provider.shouldConnect = false
  alice.provider.ws?.close()
  await alice.closed
  await expect.poll(seen, soon).toBeUndefined()
  alice.provider.connect()
  await expect.poll(seen, soon).toEqual({ name: 'Alice' })
})

it('a malformed frame closes only the socket that sent it, and does not change the document', async () => {
  const room = crypto.randomUUID()
  const [alice, bob] = await syncedPair(room)
  const evil = new Doc()
  evil.getText().insert(0, 'evil')
  const update = encodeStateAsUpdate(evil)
  const frames = [
    'text',
    Uint8Array.of(0, 9, 0),
    new Uint8Array(20).fill(255),
    syncFrame('state-vector', Uint8Array.of(99)),
    awarenessFrame([{ client: 1, clock: 1, state: '{' }]),
    // For the last of these truncated updates, Yjs applies the text before it throws.
    ...Array.from(update, (_, length) => syncFrame('update', update.slice(0, length))),
  ]

  for (const frame of frames) {
    const socket = new WebSocket(`${url()}/${room}`)
    socket.onopen = () => socket.send(frame)
    expect(
      await new Promise((resolve) =>
        socket.addEventListener('close', ({ reason }) => resolve(reason)),
      ),
    ).toBe('malformed')

    alice.text.insert(0, 'a')
  }

  await expect.poll(() => bob.text.toString()).toBe('a'.repeat(frames.length))
  expect(await storedText(room)).toBe(bob.text.toString())
  expect(await Promise.race([alice.closed, bob.closed, 'open'])).toBe('open')
})

it('a closed edge needs a token for the room', async () => {
  await edge.restart(CLOSED)
  onTestFinished(() => edge.restart({}))
  const token = await createToken(TOKEN_SECRET, { rooms: ['ours'] })
  expect(await open('ours').closed).toMatch(/^not-allowed/)
  expect(await open('theirs', { token }).closed).toMatch(/^not-allowed/)
  expect(await open('ours', { token }).synced).toBe(true)
})

it('a forged awareness clock does not prevent the victim from updating its state', async () => {
  const [alice, eve] = await syncedPair(crypto.randomUUID())
  const client = alice.doc.clientID
  eve.provider.ws?.send(awarenessFrame([{ client, clock: Number.MAX_SAFE_INTEGER, state: '{}' }]))
  eve.text.insert(0, 'a')
  await expect.poll(() => alice.text.length).toBe(1)
  alice.provider.awareness.setLocalState({ user: 'Alice' })
  await expect.poll(() => eve.provider.awareness.getStates().get(client)).toEqual({ user: 'Alice' })
})
