// What one peer of the conformance suite can do in every environment. Arguments and results travel
// as JSON.
//
// The files in this folder import the sources of the package's entry points, so that the compiler
// checks them. installed-app.ts replaces those imports with `waypost/…`, so what runs is the packed
// package.

import { openAgreement, type ReadyAgreement, verifyDecision } from '../../../client/agreement.ts'
import { type Attachment, attachments } from '../../../client/attachments.ts'
import { createClient as createBaseClient } from '../../../client/base.ts'
import { configure, type HeldLink, hold } from '../../../client/connections.ts'
import { createDhtReader } from '../../../client/dht/reader.ts'
import { openDht } from '../../../client/dht.ts'
import {
  openPrivateRoutes,
  type PrivateRoutes,
} from '../../../client/experimental/private/index.ts'
import { type Compute, openCompute } from '../../../client/features/compute/index.ts'
import { type Dag, openDag, verifyVertex } from '../../../client/features/dag/index.ts'
import { type Feed, openFeed } from '../../../client/features/documents/feeds/index.ts'
import { openDocument, type SharedDocument } from '../../../client/features/documents/index.ts'
import { createIdentitySecret, createToken } from '../../../client/features/server/index.ts'
import { openTopic, type Topic } from '../../../client/features/topics/index.ts'
import {
  identities,
  type PeerId,
  type ReadyRoom,
  type ReadyWaypost,
  WaypostError,
} from '../../../client/index.ts'
import { disablePush, enablePush } from '../../../client/mail.ts'
import {
  createRecoveryPhrase,
  findUser,
  listDevices,
  recoveryPhraseSecret,
} from '../../../client/users.ts'
import { type ConnectOptions, connect } from './connect.ts'

/** The parts that differ between a page and a process. */
export interface Environment {
  readonly connect: (edge: string, options: ConnectOptions) => PromiseLike<ReadyWaypost>
  readonly worker: NonNullable<NonNullable<Parameters<typeof openCompute>[1]>['worker']>
  registerServiceWorker(): Promise<ServiceWorkerRegistration>
}

export let waypost: ReadyWaypost
export let room: ReadyRoom<{ name: string }>
let environment: Environment
let held: HeldLink
let topic: Topic<string>
let notes: SharedDocument
let feed: Feed<string>
let compute: Compute
let agreement: ReadyAgreement
let dag: Dag
let routes: PrivateRoutes

/** Everything that has arrived, as lines such as `chat: hello`. */
export const received: string[] = []
/** Uncaught errors, unhandled rejections and violations of the Content Security Policy. */
export const errors: string[] = []

const bytesOf = (size: number) =>
  Uint8Array.from({ length: size }, (_, index) => (index + (index >> 8)) % 251)

function summaryOf(bytes: Uint8Array): string {
  const isIntact = bytesOf(bytes.length).every((byte, index) => byte === bytes[index])
  return `${bytes.length} ${isIntact ? 'intact' : 'damaged'} bytes`
}

const codeOf = (promise: Promise<unknown>) =>
  promise.then(
    () => 'resolved',
    (error) => (error instanceof WaypostError ? error.code : Promise.reject(error)),
  )

export const actions = {
  received: () => received,
  errors: () => errors.splice(0),

  /** With `isPortable`, a process also uses the client of `waypost` instead of `waypost/node`. */
  async connect(edge: string, identity: string, { isPortable = false, relayOnly = false } = {}) {
    waypost = await (isPortable ? connect : environment.connect)(edge, { identity, relayOnly })
    waypost.channel('mail').on('message', (text) => void received.push(`mail: ${text}`))
    return waypost.id
  },
  close: () => waypost?.close(),
  mailState: () => (waypost.status().report as { mail?: { state: string } }).mail?.state,
  mail: async (text: string, to: PeerId) => (await waypost.channel('mail').send(text, { to })).via,

  async join(roomName: string, name: string, options: { password?: string } = {}) {
    room = await waypost.room(roomName, { presence: { name }, ...options }).ready
    const chat = room.channel('chat')
    chat.on('message', (text) => {
      received.push(`chat: ${text}`)
      return `${name} got ${text}`
    })
    chat.on('file', async (offer) => {
      received.push(
        `file: ${summaryOf(new Uint8Array(await (await offer.accept()).arrayBuffer()))}`,
      )
    })
  },
  peers: () => room.peers.map(({ presence }) => presence.name),
  request: (text: string) => room.channel('chat').request(text, { to: room.peers[0]! }),
  sendFile: async (size: number) =>
    void (await room
      .channel('chat')
      .sendFile(new File([bytesOf(size)], 'test.bin'), { to: room.peers[0]! })),
  link: (id: PeerId) => waypost.status().links.find(({ peer }) => peer === id),

  async hold(peer: PeerId) {
    await configure(waypost, { linksMax: 12 })
    held = await hold(waypost, peer)
  },
  heldState: () => held.state,

  async openTopic(name: string, options: { password?: string }) {
    topic = await openTopic<string>(waypost, name, options).ready
    topic.on('message', (text) => void received.push(`topic: ${text}`))
  },
  publish: async (text: string) => void (await topic.send(text)),
  async publishWithoutRooms(edge: string, name: string, text: string) {
    const base = createBaseClient({ edge })
    await openTopic(base, name)
      .send(text)
      .finally(() => base.close())
  },

  async openDocument(name: string) {
    const password = 'the password of the document'
    notes = await openDocument(waypost.room(name, { password })).ready
  },
  write: (key: string, value: string) => void notes.doc.getMap('notes').set(key, value),
  read: () => notes.doc.getMap('notes').toJSON(),
  saved: () => notes.saved,

  async post(text: string) {
    feed = openFeed<string>(notes, 'chat')
    await feed.post(text)
  },
  posts: () => feed.posts.map(({ content }) => content).sort(),

  async put(size: number) {
    const dht = await openDht(waypost).ready
    await dht.publish(`size-${size}`, await dht.put(bytesOf(size)))
  },
  async get(owner: PeerId, size: number) {
    const dht = await openDht(waypost).ready
    const record = await dht.resolve(owner, `size-${size}`)
    return summaryOf(await dht.get(String(record?.value)))
  },
  async getWithoutClient(edge: string, owner: PeerId, size: number) {
    const reader = createDhtReader({ edge })
    const { value } = await reader.resolve(owner, `size-${size}`)
    return summaryOf(await reader.get(String(value)))
  },

  async openCompute(hasWorker: boolean) {
    compute = await openCompute(room, hasWorker ? { worker: environment.worker, workers: 1 } : {})
      .ready
  },
  square: (numbers: number[]) => compute.map(numbers, 'square', { copies: 1, timeoutMs: 60_000 }),
  closeCompute: () => compute.close(),

  async openAgreement(members: PeerId[]) {
    agreement = await openAgreement(room, { members }).ready
  },
  propose: async (key: string, value: string) => [...(await agreement.propose(key, value)).proof],
  verifyDecision: async (proof: number[]) =>
    (await verifyDecision(Uint8Array.from(proof), agreement.id)).value,
  async openDag() {
    dag = await openDag(agreement, 'log').ready
  },
  append: async (value: string) => [...(await dag.append(value)).proof!],
  verifyVertex: async (proof: number[]) =>
    (await verifyVertex(Uint8Array.from(proof), agreement.id, 'log')).value,
  closeAgreement: () => agreement.close(),

  async openRoutes(hop: boolean) {
    routes = await openPrivateRoutes(waypost, { hop }).ready
  },
  routes: () => routes.status(),
  closeRoutes: () => routes.close(),

  upload: (text: string) => attachments.upload(waypost, new File([text], 'note.txt')),
  async download(attachment: Attachment) {
    const file = await attachments.download(waypost, attachment)
    return file.text()
  },

  enablePush: async () => codeOf(enablePush(waypost, await environment.registerServiceWorker())),
  disablePush: () => disablePush(waypost),

  /** Signs in to a closed edge with a token and an identity secret that are both created here. */
  async signIn(edge: string, tokenSecret: string, userId: string) {
    const token = () => createToken(tokenSecret, { userId })
    const secret = () =>
      createIdentitySecret(`identities of ${tokenSecret}`, { network: 'default', userId })
    waypost = await environment.connect(edge, { token, identity: { name: userId, secret } })

    return waypost.id
  },
  findUser: (userId: string) => findUser(waypost, userId),
  devices: () => listDevices(waypost),

  createRecoveryPhrase,
  async recover(edge: string, name: string, phrase: string) {
    const client = await connect(edge, {
      identity: { name, secret: () => recoveryPhraseSecret(phrase) },
    })
    await client.close()

    return client.id
  },
  exportIdentity: (name: string, passphrase: string) => identities.export(name, passphrase),
  importIdentity: (name: string, backup: string, passphrase: string) =>
    identities.import(name, backup, passphrase),
}

/** Makes the actions available to the driver, as the global `actions`. */
export function expose(given: Environment, all: typeof actions): void {
  environment = given
  Object.assign(globalThis, { actions: all })
}
