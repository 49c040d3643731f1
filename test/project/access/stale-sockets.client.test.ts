// Hibernated sockets survive a deployment. If the deployment turns on access control or rotates a
// secret, sockets of every kind must stop working at once, and honest clients must reconnect
// without losing anything. This runs in the production-like mode, where sockets stay open across
// deployments.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, expect, it, vi } from 'vitest'
import { startEdge, type TestEdge } from '../../../cli/test-edge.ts'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openDocument } from '../../../client/features/documents/index.ts'
import { createToken } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import type { PeerId } from '../../../client/index.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { SHORT_COPY_AGE_MS } from '../../../protocol/features/admin/blacklist/limits.ts'
import { sourceConfig } from '../../../scripts/source-edge.ts'
import { wire as parties } from '../../features/compat/parties/library.ts'
import { wire as peerjs } from '../../features/compat/peerjs/library.ts'
import { wire as tracker } from '../../features/compat/tracker/library.ts'
import { wire as yWebrtc } from '../../features/compat/y-webrtc/library.ts'
import { body, saved, text } from '../../features/documents/helpers.ts'
import { cheapenPasswords } from '../../support/clients/cheap-passwords.ts'
import { openClient } from '../../support/clients/clients.ts'
import { TEST_SECRET } from '../../support/clients/passes.ts'
import type { NodeOptions } from '../../support/clients/relay-client.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { ADMIN_TOKEN } from '../../support/servers/cloud-edge.ts'
import { buildFromSource } from '../../support/servers/local-edge.ts'

cheapenPasswords()

const NEW_SECRET = 'c-secret-of-no-deployment-used-in-tests-only'
const directory = mkdtempSync(join(tmpdir(), 'waypost-stale-'))
afterAll(() => rmSync(directory, { recursive: true, force: true }))
afterEach(() => vi.unstubAllGlobals())

async function startFullEdge(vars: Record<string, string> = {}): Promise<TestEdge> {
  const config = sourceConfig()
  const bindings = [...config.durable_objects.bindings, { name: 'Chat', class_name: 'Chat' }]
  const entry = 'test/project/access/stale-sockets.edge.ts'
  const build = await buildFromSource(entry, { ...config, durable_objects: { bindings } }, entry)
  const settings = {
    PASS_SECRET: TEST_SECRET,
    PROOF_OF_WORK_BITS: 4,
    ADMIN_TOKEN,
    FEATURES: '*',
    AGREEMENT_ROOMS: '*',
    ...vars,
  }

  return startEdge({ cloud: true, build, vars: settings })
}

/**
 * Records every WebSocket that this process opens, and counts the messages that each one receives,
 * except pongs and refusals.
 */
function recordSockets() {
  const all: RecordedSocket[] = []
  class RecordedSocket extends WebSocket {
    received = 0
    closeReason: string | undefined

    constructor(url: string | URL, protocols?: string[]) {
      super(url, protocols)
      this.binaryType = 'arraybuffer'
      all.push(this)
      this.addEventListener('message', ({ data }) => {
        if (
          typeof data === 'string' ? data !== 'pong' : new Uint8Array(data)[0] !== FRAME.refusal
        ) {
          this.received++
        }
      })

      this.addEventListener('close', ({ reason }) => {
        this.closeReason = reason
      })
    }
  }

  vi.stubGlobal('WebSocket', RecordedSocket)
  return all
}

/** Opens a room, a mailbox, a topic, a document and an agreement. */
async function openEverything(edge: TestEdge, name: string, options: NodeOptions) {
  const waypost = await openClient(edge.url, {
    identity: `${name}-${crypto.randomUUID().slice(0, 8)}`,
    directory,
    ...options,
  })

  const room = await waypost.room('team').ready
  const [topic, agreement] = [
    await openTopic(waypost, 'news').ready,
    await openAgreement(room).ready,
  ]
  const document = await openDocument(waypost.room('notes', { password: 'correct horse' })).ready
  const received: unknown[] = []
  room.channel('chat').on('message', (message) => received.push(message))
  waypost.channel('mail').on('message', (message) => received.push(message))
  topic.on('message', (message) => received.push(message))

  return { waypost, room, topic, agreement, document, received }
}

/** The sender shares no room with the recipients, so the messages go to their mailboxes. */
async function sendMail(edge: TestEdge, options: NodeOptions, recipients: readonly PeerId[]) {
  const carol = await openClient(edge.url, {
    identity: `carol-${crypto.randomUUID().slice(0, 8)}`,
    directory,
    ...options,
  })

  for (const to of recipients) {
    await carol.channel('mail').send('mail', { to })
  }
}

/**
 * Opens two sockets to each compatibility server. Returns a function that sends messages between
 * the sockets of each pair.
 */
async function openCompatSockets(edge: TestEdge, token?: string): Promise<() => void> {
  const open = async (path: string, greeting?: string) => {
    const url = new URL(edge.url.replace('http', 'ws') + path)
    if (token !== undefined) {
      url.searchParams.set('token', token)
    }

    const socket = new WebSocket(url)
    await expect.poll(() => socket.readyState).toBe(WebSocket.OPEN)

    if (greeting !== undefined) {
      socket.send(greeting)
    }

    return socket
  }

  const senders: (() => void)[] = []

  for (const wire of [peerjs, tracker, yWebrtc, parties]) {
    for (const [from, to] of [
      ['ada', 'bob'],
      ['bob', 'ada'],
    ] as const) {
      const socket = await open(wire.path(from, 'team'), wire.greeting?.(from, 'team'))
      senders.push(() => socket.send(wire.message(from, to, 'team', 'hello')))
    }
  }

  return () => {
    for (const send of senders) {
      send()
    }
  }
}

/**
 * Deploys while the edge is idle. Returns a function that checks the sockets that were open during
 * the deployment.
 */
async function deploy(
  edge: TestEdge,
  sockets: ReturnType<typeof recordSockets>,
  vars: Record<string, string>,
) {
  // An object that is busy during a deployment keeps its old settings until it is idle, so wait for
  // a moment without traffic.
  const traffic = async () =>
    (await edge.meters()).socketMessages + sockets.reduce((sum, each) => sum + each.received, 0)
  let before = -1
  const newTraffic = async () => {
    const last = before
    before = await traffic()
    return before - last
  }

  await expect.poll(newTraffic, { interval: 500 }).toBe(0)
  await edge.deploy({ vars })
  const old = sockets.filter(({ readyState }) => readyState === WebSocket.OPEN)
  for (const socket of old) {
    socket.received = 0
  }

  const kindOf = ({ url }: WebSocket) => /\/(?:v1|compat|parties)\/([\w-]+)/.exec(url)?.[1]
  expect(new Set(old.map(kindOf))).toEqual(
    new Set('rooms mailboxes topics documents agreements peerjs tracker y-webrtc chat'.split(' ')),
  )

  return async () => {
    const working = () =>
      old.filter(
        (each) => each.readyState === WebSocket.OPEN && !each.url.includes('rooms/waypost'),
      )
    await expect.poll(() => working().map(kindOf)).toEqual([])
    expect(old.filter(({ received }) => received > 0).map(kindOf)).toEqual([])
  }
}

it.each([
  ['PASS_SECRET is replaced', {}, { PASS_SECRET: NEW_SECRET }],
  ['TOKEN_SECRET is replaced', { TOKEN_SECRET }, { TOKEN_SECRET: NEW_SECRET }],
])(
  'after %s, old sockets receive nothing, and honest clients lose nothing',
  async (_, before, after) => {
    const sockets = recordSockets()
    await using edge = await startFullEdge(before)
    let secret = TOKEN_SECRET
    const token = () => createToken(secret, {})
    const options = 'TOKEN_SECRET' in before ? { token } : {}
    const ada = await openEverything(edge, 'ada', options)
    const bob = await openEverything(edge, 'bob', options)
    const sendOnCompatSockets = await openCompatSockets(edge, await options.token?.())
    const expectOldSocketsClosed = await deploy(edge, sockets, after)
    secret = NEW_SECRET

    sendOnCompatSockets()
    body(ada.document).insert(0, 'edit')
    await Promise.all([
      ada.room.channel('chat').send('chat'),
      ada.topic.send('news'),
      ada.agreement.propose('colour', 'red'),
      sendMail(edge, options, [ada.waypost.id, bob.waypost.id]),
    ])

    await expect.poll(() => bob.received.toSorted()).toEqual(['chat', 'mail', 'news'])
    await expect
      .poll(() => [ada.received, text(bob.document), bob.agreement.get('colour')?.value])
      .toEqual([['mail'], 'edit', 'red'])
    await expectOldSocketsClosed()
  },
)

it('stops an already connected client without a token from sending or receiving once the edge starts requiring tokens', async () => {
  const sockets = recordSockets()
  await using edge = await startFullEdge()
  const identity = 'ada-before-and-after'
  const founder = await openEverything(edge, 'ada', { identity })
  const eve = await openEverything(edge, 'eve', {})
  const sendOnCompatSockets = await openCompatSockets(edge)
  const expectOldSocketsClosed = await deploy(edge, sockets, { TOKEN_SECRET })

  sendOnCompatSockets()
  body(eve.document).insert(0, 'spam')
  const attempts = await Promise.allSettled([
    eve.room.channel('chat').send('spam'),
    eve.topic.send('spam'),
  ])
  expect(attempts.map(({ status }) => status)).toEqual(['rejected', 'rejected'])

  // Ada reloads the page, which now has a token.
  await founder.waypost.close()
  const token = () => createToken(TOKEN_SECRET, {})
  const ada = await openEverything(edge, 'ada', { identity, token })
  body(ada.document).insert(0, 'secret')
  await Promise.all([
    ada.topic.send('secret'),
    ada.agreement.propose('colour', 'secret'),
    sendMail(edge, { token }, [ada.waypost.id, eve.waypost.id]),
    saved(ada.document),
  ])

  await expectOldSocketsClosed()
  expect([eve.received, text(eve.document), eve.agreement.get('colour')]).toEqual([
    [],
    'spam',
    undefined,
  ])

  expect([[...founder.received, ...ada.received].includes('spam'), text(ada.document)]).toEqual([
    false,
    'secret',
  ])
})

it("closes a banned peer's open topic, agreement and document", async () => {
  const sockets = recordSockets()
  await using edge = await startFullEdge()
  const eve = await openEverything(edge, 'eve', {})
  const open = sockets.filter(({ url }) => /topics|documents|agreements/.test(url))
  await fetch(`${edge.url}/network/blacklist`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ id: eve.waypost.id, reason: 'admin' }),
  })

  await edge.advance(SHORT_COPY_AGE_MS + 1_000)

  // A new connection makes an object refresh the blacklist, and the next message makes it enforce
  // the list.
  await (await openEverything(edge, 'ada', {})).topic.send('hello')

  // The ban takes effect in the room immediately, so the client closes the agreement's socket
  // itself, without a close reason.
  await expect
    .poll(() => open.map(({ closeReason }) => closeReason))
    .toEqual(['blacklisted', '', 'blacklisted'])
})

it('neither idle sockets nor offers to offline PeerJS peers keep an object awake', async () => {
  const sockets = recordSockets()
  await using edge = await startFullEdge()
  await openEverything(edge, 'ada', {})
  await openCompatSockets(edge)
  const caller = sockets.find(({ url }) => url.includes('peerjs'))
  await edge.advance(60_000)
  await edge.resetMeters()

  for (let n = 0; n < 32; n++) {
    caller?.send(
      JSON.stringify({ type: 'OFFER', dst: `absent${n}`, payload: { connectionId: 'c' } }),
    )
  }

  await expect.poll(async () => (await edge.meters()).socketMessages).toBeGreaterThanOrEqual(32)
  const { awakeMs } = await edge.meters()
  await edge.advance(60_000)
  expect((await edge.meters()).awakeMs - awakeMs).toBeLessThan(4_000)
})
