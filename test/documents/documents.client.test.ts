// Shared documents with real clients, their storage and a real edge. The edge requires tokens, so all sockets hold leases.

import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished } from 'vitest'
import * as Y from 'yjs'
import { hostOf } from '../../client/core/features/feature-registry.ts'
import { type DocumentOptions, openDocument, type SharedDocument } from '../../client/documents/index.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { utf8 } from '../../protocol/core/wire/bytes.ts'
import { tryDecode } from '../../protocol/core/wire/codec.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../../protocol/core/wire/frame-registry.ts'
import { type DocumentKeys, documentKeys } from '../../protocol/documents/crypto/document-keys.ts'
import { ACCESS_KEY_PREFIX, documentFrame, parseDocumentFrame } from '../../protocol/documents/frames.ts'
import { LIVE_BYTES_MAX, LOG_BATCH_BYTES } from '../../protocol/documents/limits.ts'
import { openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { passFor } from '../support/passes.ts'
import { seeded } from '../support/seeded-random.ts'
import { CLOSED, withAccess } from '../support/tokens.ts'

const DOCUMENT_BYTES_MAX = 500_000
const password = 'correct horse'
const directory = mkdtempSync(join(tmpdir(), 'waypost-documents-'))
let edge: LocalEdge
let name = ''

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { ...CLOSED, DOCUMENT_BYTES_MAX } })
})
beforeEach(() => {
  name = crypto.randomUUID()
})
afterAll(async () => {
  await edge.stop()
  rmSync(directory, { recursive: true, force: true })
})

async function open(identity?: string, options: Partial<DocumentOptions> = {}, access = withAccess({})) {
  const waypost = await openClient(edge.url, { ...(identity && { identity, directory }), ...access })
  onTestFinished(() => waypost.close())
  return openDocument(waypost, name, { password, ...options })
}

const body = ({ doc }: Pick<SharedDocument, 'doc'>) => doc.getText('body')
const text = (document: SharedDocument) => body(document).toString()
const saved = (document: SharedDocument, place = 'edge') => expect.poll(() => document.saved).toBe(place)
const shows = (document: SharedDocument, content: string) => expect.poll(() => text(document)).toBe(content)
const users = ({ awareness }: SharedDocument) =>
  [...awareness.getStates().values()].flatMap(({ user }) => user ?? [])

async function keysOfDocument(): Promise<DocumentKeys> {
  const { suite, network } = hostOf(await openClient(edge.url), 'documents')
  return documentKeys(crypto.subtle as unknown as Subtle, suite, { network, name, password })
}

/** Sends the messages on a socket that never renews its lease. */
async function rawSocket({ id, accessKey }: DocumentKeys, ...messages: Uint8Array<ArrayBuffer>[]) {
  const pass = `${await passFor(crypto.getRandomValues(new Uint8Array(32)))}.${toBase64url(utf8(await withAccess({}).token()))}`
  const offered = [SUBPROTOCOL, PASS_SUBPROTOCOL_PREFIX + pass, ACCESS_KEY_PREFIX + toBase64url(accessKey)]
  const socket = new WebSocket(`${edge.url.replace('http', 'ws')}/v1/documents/${id}`, offered)
  const received: Uint8Array[] = []
  socket.binaryType = 'arraybuffer'
  socket.onmessage = ({ data }) => typeof data !== 'string' && received.push(new Uint8Array(data))
  socket.onopen = () => {
    for (const message of messages) socket.send(message)
  }
  const closed = new Promise((resolve) => socket.addEventListener('close', ({ reason }) => resolve(reason)))
  return { received, closed, kinds: () => received.map((bytes) => parseDocumentFrame(bytes)?.kind) }
}

it('document: edits travel live and through the log, both encrypted', async () => {
  const [ada, keys] = await Promise.all([open(), keysOfDocument()])
  ada.doc.getMap().set('isConnected', true)
  await saved(ada)
  const spy = await rawSocket(keys)
  const lives = () => spy.kinds().filter((kind) => kind === 'live').length
  await expect.poll(lives).toBeGreaterThan(0)
  const places: string[] = []
  ada.on('status', (document) => places.push(document.saved))
  body(ada).insert(0, 'a secret plan')
  await saved(ada)
  expect(places).toEqual(['memory', 'edge'])
  expect(lives()).toBeGreaterThan(1)
  const reader = await rawSocket(keys, documentFrame('read'))
  await expect.poll(reader.kinds).toContain('lastPage')
  expect(Buffer.concat([...spy.received, ...reader.received]).includes('secret')).toBe(false)
})

it('awareness: reaches a client that comes later, and ends with its socket', async () => {
  const ada = await open()
  ada.awareness.setLocalStateField('user', 'Ada')
  const bob = await open()
  await expect.poll(() => users(bob)).toEqual(['Ada'])
  await ada.close()
  await expect.poll(() => users(bob)).toEqual([])
})

it('document: offline edits survive a reload, reach other tabs, and merge when the edge returns', async () => {
  const initial = (doc: Y.Doc) => body({ doc }).insert(0, 'title')
  await edge.kill()
  const [ada, bob] = await Promise.all([open('ada', { initial }), open(undefined, { initial })])
  body(ada).insert(0, 'A ')
  body(bob).insert(5, ' B')
  expect(ada.saved).toBe('memory')
  await saved(ada, 'device')
  await ada.close()
  const reloaded = await open('ada', { initial })
  expect([text(reloaded), reloaded.saved, bob.saved]).toEqual(['A title', 'device', 'memory'])
  body(await open('ada')).delete(1, 1)
  await shows(reloaded, 'Atitle')
  await edge.up()
  for (const each of [reloaded, bob]) await shows(each, 'Atitle B')
  await saved(bob)
})

it('document: saved edits survive a kill of the edge, and a device refills an edge that lost them', async () => {
  const ada = await open('ada')
  const long = 'x'.repeat(LOG_BATCH_BYTES)
  body(ada).insert(0, `ab${long}`)
  await saved(ada)
  body(ada).delete(0, 1)
  expect(ada.saved).toBe('memory')
  await saved(ada)
  await ada.close()
  await edge.kill()
  await edge.up()
  const bob = await open()
  await shows(bob, `b${long}`)
  await bob.close()
  await edge.kill()
  for (const folder of readdirSync(edge.objects)) rmSync(join(edge.objects, folder), { recursive: true })
  await edge.up()
  const carol = await open()
  const reader = await rawSocket(await keysOfDocument(), documentFrame('read'))
  await expect.poll(() => reader.received).toContainEqual(documentFrame('lastPage'))
  await open('ada')
  await shows(carol, `b${long}`)
})

it('document: saves a live edit whose author never appends it', async () => {
  const [ada, keys] = await Promise.all([open(), keysOfDocument()])
  ada.doc.getMap().set('isConnected', true)
  await saved(ada)
  const doc = new Y.Doc()
  body({ doc }).insert(0, 'live')
  await rawSocket(keys, documentFrame('live', 0, await keys.seal('edit', Y.encodeStateAsUpdate(doc))))
  await shows(ada, 'live')
  body(ada).insert(2, '-')
  await saved(ada)
  await ada.close()
  await shows(await open(), 'li-ve')
})

it('document log: refuses wrong keys and hostile frames, and invalid entries block no client', async () => {
  const keys = await keysOfDocument()
  const reasonFor = async (...args: Parameters<typeof rawSocket>) => (await rawSocket(...args)).closed
  const junk = new Uint8Array(60).fill(1)
  const invalid = [new Uint8Array(), junk, await keys.seal('edit', Uint8Array.of(200))]
  expect(await reasonFor({ ...keys, accessKey: new Uint8Array(32) })).toMatch(/^not-allowed/)
  expect(await reasonFor(keys, ...invalid.map((entry) => documentFrame('append', 0, entry)), junk)).toBe(
    'malformed',
  )
  expect(await reasonFor(keys, documentFrame('left'))).toBe('unexpected')
  expect(await reasonFor(keys, documentFrame('live', 0, new Uint8Array(2 * LIVE_BYTES_MAX)))).toBe(
    'too-large',
  )
  expect(await reasonFor(keys, ...Array(300).fill(documentFrame('read')))).toBe('rate-limited')
  const doc = new Y.Doc()
  body({ doc }).insert(0, 'own content')
  await saved(await open(undefined, { doc }))
  await shows(await open(), 'own content')
})

it('document: concurrent inserts, deletions, formats and undos converge, and the log has them all', async () => {
  const random = seeded(17)
  const editors = await Promise.all([open('ada'), open('ada'), open()])
  const histories = editors.map((each) => new Y.UndoManager(body(each), { captureTimeout: 0 }))
  for (let step = 0; step < 600; step++) {
    const content = body(editors[step % 3] as SharedDocument)
    const [choice, at] = [random(), Math.floor(random() * (content.length - 2))]
    if (choice < 0.5 || at < 1) content.insert(Math.max(0, at), `${step} `)
    else if (choice < 0.7) content.delete(at, 2)
    else if (choice < 0.9) content.format(at, 2, { bold: choice < 0.8 || null })
    else histories[step % 3]?.undo()
    if (step % 200 === 0) await Promise.all(editors.map((each) => saved(each)))
    await setImmediate()
  }
  const stateOf = (each: SharedDocument) => `${each.saved} ${text(each)}`
  const states = () => [...new Set(editors.map(stateOf))]
  await expect.poll(states).toEqual([expect.stringMatching(/^edge .{100}/)])
  await Promise.all(editors.map((each) => each.close()))
  await shows(await open(), text(editors[0]))
})

it('document: an edit above the quota stays on the device', async () => {
  const ada = await open('ada')
  body(ada).insert(0, 'x'.repeat(DOCUMENT_BYTES_MAX))
  await expect.poll(() => [ada.problem, ada.saved]).toEqual(['over-quota', 'device'])
})

it('closed edge: refuses users without the right, and closes only sockets that do not renew their lease', async () => {
  let tokens = 0
  const token = () => {
    tokens++
    return withAccess({}).token()
  }
  const [ada, eve] = await Promise.all([
    open(undefined, {}, { token }),
    open(undefined, {}, withAccess({ rights: ['mail'] })),
  ])
  body(ada).insert(0, 'a')
  await saved(ada)
  const before = tokens
  const { received } = await rawSocket(await keysOfDocument(), documentFrame('read'))
  await expect
    .poll(() => received.map((bytes) => tryDecode(bytes)))
    .toContainEqual(expect.objectContaining({ code: 'lease-ended' }))
  body(ada).insert(0, 'b')
  await saved(ada)
  expect(tokens).toBe(before) // Each new socket would get a new token.
  expect([eve.problem, text(eve)]).toEqual(['refused', ''])
})

it('closed edge: a user without `send` reads and has awareness, but cannot edit', async () => {
  const [ada, eve] = await Promise.all([
    open(),
    open(undefined, {}, withAccess({ rights: ['join', 'presence'] })),
  ])
  body(ada).insert(0, 'a')
  await shows(eve, 'a')
  body(eve).insert(0, 'e')
  await expect.poll(() => eve.problem).toBe('read-only')
  eve.awareness.setLocalStateField('user', 'Eve')
  await expect.poll(() => users(ada)).toEqual(['Eve'])
  body(ada).insert(1, 'b')
  await shows(eve, 'eab')
  expect(text(ada)).toBe('ab')
})
