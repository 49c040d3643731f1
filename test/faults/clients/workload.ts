// One client under test. It behaves like a busy application: it uses several features at once,
// through the public API only, and records every call, result and event. It makes no assertions,
// because ../history/check.ts evaluates the history afterwards. The same code runs in Node and in a
// page.

import { requireDht } from '../../../client/dht/index.ts'
import {
  openAgreement,
  type ReadyAgreement,
  verifyDecision,
} from '../../../client/features/agreement/index.ts'
import { type Feed, openFeed } from '../../../client/features/documents/feeds/index.ts'
import {
  openDocument,
  openPrivateDocument,
  type SharedDocument,
} from '../../../client/features/documents/index.ts'
import { openTopic, type Topic } from '../../../client/features/topics/index.ts'
import {
  type ByteStream,
  type IncomingFile,
  type Peer,
  type ReadyRoom,
  type ReadyWaypost,
  WaypostError,
} from '../../../client/index.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import type {
  CallDetails,
  CallKind,
  CallResult,
  ClientEvent,
  ClientName,
  Key,
  MessageKind,
} from '../history/events.ts'
import { bytesOf, isIntact, Random } from '../payloads.ts'

/** How often each activity is chosen, relative to the others. */
const WEIGHTS = {
  unicast: 50,
  broadcast: 40,
  request: 20,
  presence: 25,
  stream: 5,
  file: 4,
  mail: 15,
  topic: 25,
  edit: 20,
  post: 15,
  dht: 3,
  vote: 1,
  churn: 3,
}

export type Activity = keyof typeof WEIGHTS

export const ROOM_ACTIVITIES: readonly Activity[] = [
  'unicast',
  'broadcast',
  'request',
  'presence',
  'stream',
  'file',
]

const TRANSFER_BYTES_MAX = 400_000
/** A killed peer looks like an outage, for which a file would wait indefinitely. */
const FILE_LIMIT = { timeoutMs: 60_000 }
/** A stream begins with its key and its size, padded to this length. */
const STREAM_HEADER_BYTES = 32
/** Limits pending calls, since a real application would also stop sending at some point. */
const PENDING_CALLS_MAX = 200
const OPEN_ATTEMPTS_MAX = 20

/**
 * A handle would otherwise keep trying, and ../history/check.ts expects every call to end in time.
 */
const OPEN_LIMITS = { timeoutMs: DEFAULT_TIMEOUT_MS }

export interface WorkloadOptions {
  readonly name: ClientName
  readonly seed: number
  readonly edges: readonly string[]
  readonly activities: readonly Activity[]
  readonly callsPerSecond: number
  /** True if the client belongs to a logged-in user, whose user id is the name of its identity. */
  readonly hasLogin: boolean
}

/** What an application would know about its users. */
export interface Roster {
  /** The ids of all persistent identities in the run, by name. */
  readonly ids: Readonly<Record<string, string>>
  /** The ids of the agreement's members. */
  readonly voters: readonly string[]
  /**
   * The document of which all logged-in users are members. Without logins, clients share a document
   * by its password.
   */
  readonly documentUrl: string | undefined
}

/**
 * The state of a client at one moment. The fields of features that the client does not use are
 * undefined.
 */
export interface Snapshot {
  readonly name: ClientName
  readonly isOnline: boolean
  readonly edge: string
  readonly unsent: number
  readonly directLinks: number
  readonly pendingCalls: readonly string[]
  readonly room:
    | { readonly state: string; readonly version: number; readonly peers: readonly string[] }
    | undefined
  readonly sideRoom: readonly string[] | undefined
  readonly topic: { readonly state: string; readonly size: number } | undefined
  readonly document: { readonly state: string; readonly edits: readonly Key[] } | undefined
  readonly feed: { readonly state: string; readonly count: number } | undefined
  readonly agreement: string | undefined
}

interface Presence {
  readonly name: ClientName
  readonly version: number
}

interface Message {
  readonly kind: MessageKind
  readonly key: Key
  readonly size: number
  readonly bytes: Uint8Array
  /** The user that the receiver of mail must see in `from`. */
  readonly userId?: string | undefined
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/**
 * `new Response(readable)` would be shorter, but Chromium replaces the stream's error with its own.
 */
async function readAll({ readable }: ByteStream): Promise<Uint8Array> {
  const chunks: Uint8Array<ArrayBuffer>[] = []
  for await (const chunk of readable) {
    chunks.push(chunk)
  }

  return new Uint8Array(await new Blob(chunks).arrayBuffer())
}

export class Workload {
  readonly #waypost: ReadyWaypost
  readonly #options: WorkloadOptions
  readonly #record: (event: ClientEvent) => void
  readonly #random: Random
  readonly #pending = new Map<Key, CallKind>()
  #ids: Roster['ids'] = {}
  #calls = 0
  #edits = 0
  #presenceVersion = 0
  #timer: ReturnType<typeof setTimeout> | undefined
  #room: ReadyRoom<Presence> | undefined
  #sideRoom: ReadyRoom<Presence> | undefined
  #topic: Topic<Message> | undefined
  #document: SharedDocument | undefined
  #feed: Feed<Key> | undefined
  #agreement: ReadyAgreement | undefined

  constructor(
    waypost: ReadyWaypost,
    options: WorkloadOptions,
    record: (event: ClientEvent) => void,
  ) {
    this.#waypost = waypost
    this.#options = options
    this.#record = record
    this.#random = new Random(`${options.seed} ${options.name}`)

    if (options.edges.length > 1) {
      this.#watchEdge()
    }

    if (this.#uses('mail')) {
      this.#listenToMail()
    }
  }

  id(): string {
    return this.#waypost.id
  }

  /**
   * Opens the rooms, topics and documents that the activities need, and retries after a failure, as
   * an application would.
   */
  async open({ ids, voters, documentUrl }: Roster): Promise<void> {
    this.#ids = ids
    const insist = async (kind: CallKind, open: () => Promise<undefined>) => {
      for (
        let attempt = 0;
        attempt < OPEN_ATTEMPTS_MAX && !(await this.#call(kind, {}, open));
        attempt++
      ) {
        await sleep(1_000)
      }
    }

    await Promise.all([
      this.#uses(...ROOM_ACTIVITIES) && insist('open-room', () => this.#openRoom()),
      this.#uses('topic') && insist('open-topic', () => this.#openTopic()),
      this.#uses('edit') && insist('open-document', () => this.#openDocument(documentUrl)),
      this.#uses('vote') && insist('open-agreement', () => this.#openAgreement(voters)),
    ])
  }

  /** Creates a document, makes these users its members, and returns its URL. */
  async shareDocument(userIds: readonly string[]): Promise<string> {
    const document = await openPrivateDocument(this.#waypost, 'plan', OPEN_LIMITS).ready
    for (const userId of userIds) {
      await document.members.add({ userId }, 'write')
    }

    await document.close()
    return document.url
  }

  /** Starts random activities at random times, until `pause`. */
  resume(): void {
    const { activities, callsPerSecond } = this.#options
    const choices = activities.flatMap((activity) =>
      Array<Activity>(WEIGHTS[activity]).fill(activity),
    )
    const tick = () => {
      this.#timer = setTimeout(tick, this.#random.between(0, 2_000 / callsPerSecond))
      if (this.#pending.size < PENDING_CALLS_MAX) {
        void this.perform(this.#random.pick(choices))
      }
    }

    this.pause()
    tick()
  }

  pause(): void {
    clearTimeout(this.#timer)
  }

  /**
   * Performs each activity except voting once, and sends a message to each member. This runs after
   * the faults have ended, so every call must succeed.
   */
  async probe(): Promise<void> {
    const { name, activities } = this.#options
    const joinSideRoom = async (): Promise<undefined> => {
      this.#sideRoom = await this.#waypost.room<Presence>('side', {
        presence: { name, version: 0 },
        ...OPEN_LIMITS,
      }).ready
    }
    await Promise.all([
      ...activities
        .filter((activity) => activity !== 'vote')
        .map((activity) =>
          activity === 'churn' ? this.#call('churn', {}, joinSideRoom) : this.perform(activity),
        ),
      ...this.#members().map((peer) => this.#toPeer('unicast', peer)),
    ])
  }

  async perform(activity: Activity): Promise<unknown> {
    switch (activity) {
      case 'broadcast':
        return this.#room && this.#broadcast(this.#room)
      case 'presence':
        if (this.#room?.state === 'closed') {
          return
        }
        return this.#room?.updatePresence({ version: ++this.#presenceVersion })
      case 'mail':
        return this.#mail()
      case 'topic':
        return this.#topic && this.#sendToTopic(this.#topic)
      case 'edit':
        return this.#document && this.#edit(this.#document)
      case 'post':
        return this.#feed && this.#post(this.#feed)
      case 'dht':
        return this.#publishOrResolve()
      case 'vote':
        return this.#agreement && this.#vote(this.#agreement)
      case 'churn':
        return this.#call('churn', {}, () => this.#churn())
      default:
        return (
          this.#members().length > 0 && this.#toPeer(activity, this.#random.pick(this.#members()))
        )
    }
  }

  recordContent(source: 'device' | 'edge' | 'end'): void {
    if (this.#document) {
      this.#record({ type: 'content', source, edits: editsIn(this.#document).toArray() })
    }
  }

  /** Loads the whole feed, and records it. */
  async recordPosts(): Promise<void> {
    const feed = this.#feed
    while (feed?.hasOlder) {
      await feed.loadOlder()
    }

    if (feed) {
      this.#record({
        type: 'posts',
        count: feed.count,
        keys: feed.posts.map(({ content }) => content),
      })
    }
  }

  snapshot(): Snapshot {
    const { online, edge, unsent, links } = this.#waypost.status()
    const [room, topic, document] = [this.#room, this.#topic, this.#document]
    return {
      name: this.#options.name,
      isOnline: online,
      edge,
      unsent,
      directLinks: links.filter(({ via }) => via === 'direct').length,
      pendingCalls: [...this.#pending].map(([key, kind]) => `${kind} ${key}`),
      room: room && {
        state: room.state,
        version: this.#presenceVersion,
        peers: room.peers.map(
          ({ presence, state }) => `${presence.name} v${presence.version} ${state}`,
        ),
      },
      sideRoom: this.#sideRoom?.peers.map(({ presence }) => `${presence.name}`),
      topic: topic && { state: topic.state, size: topic.size },
      document: document && {
        state:
          document.error?.code ??
          `${document.state === 'online' ? 'synced' : 'not synced'}, saved at ${document.saved}`,
        edits: editsIn(document).toArray(),
      },
      feed: this.#feed && {
        state: this.#feed.posts.at(-1)?.isPending ? 'pending posts' : this.#feed.state,
        count: this.#feed.count,
      },
      agreement: this.#agreement?.error?.code ?? this.#agreement?.state,
    }
  }

  async close(): Promise<void> {
    this.pause()

    // A guest that closes during an outage loses edits, none of which was reported as saved.
    await this.#waypost.close().catch((error) => {
      if (error.code !== 'unsent-work') {
        throw error
      }
    })
  }

  #uses(...activities: readonly Activity[]): boolean {
    return activities.some((activity) => this.#options.activities.includes(activity))
  }

  /**
   * Runs a call, and records both the call and its outcome. Resolves to true if the call succeeded.
   */
  async #call(
    kind: CallKind,
    details: CallDetails,
    run: (key: Key) => Promise<CallResult | undefined>,
  ): Promise<boolean> {
    const key: Key = `${this.#options.name}:${++this.#calls}`
    this.#pending.set(key, kind)
    this.#record({ type: 'call', key, kind, ...details })

    try {
      this.#record({ ...(await run(key)), type: 'resolved', key })
      return true
    } catch (error) {
      const code = error instanceof WaypostError ? error.code : undefined
      const message =
        error instanceof WaypostError ? error.message : String((error as Error)?.stack ?? error)
      this.#record({ type: 'rejected', key, code, message })

      return false
    } finally {
      this.#pending.delete(key)
    }
  }

  /**
   * Creates a message. Most messages are small, but some are large enough to need several frames.
   */
  #message(kind: MessageKind, key: Key): Message {
    const size = kind !== 'topic' && this.#random.next() < 0.03 ? 40_000 : 40
    return { kind, key, size, bytes: bytesOf(key, size) }
  }

  /**
   * Records a received message. Returns its key, which serves as the reply if the message is a
   * request.
   */
  #received({ kind, key, size, bytes }: Message, via?: string): Key {
    this.#record({ type: 'received', kind, key, via, isIntact: isIntact(key, size, bytes) })
    return key
  }

  #recordState(of: string) {
    return (state: string, error?: Error) =>
      this.#record({ type: 'state', of, state, error: error?.message })
  }

  #watchEdge(): void {
    let current = this.#options.edges[0]
    this.#waypost.on('status', ({ edge }) => {
      if (edge !== current) {
        this.#record({ type: 'edge', index: this.#options.edges.indexOf(edge) })
      }

      current = edge
    })
  }

  // ---- the room

  async #openRoom(): Promise<undefined> {
    const presence = { name: this.#options.name, version: this.#presenceVersion }
    const room = await this.#waypost.room<Presence>('main', { presence, ...OPEN_LIMITS }).ready
    this.#room = room

    const sighting = ({ connectionId, presence: { name, version } }: Peer<Presence>) =>
      ({ type: 'peer', connectionId, name, version }) as const

    for (const peer of room.peers) {
      this.#record({ ...sighting(peer), event: 'present' })
    }

    for (const event of ['join', 'update', 'leave'] as const) {
      room.on(event, (peer) => this.#record({ ...sighting(peer), event }))
    }

    room.on('missed', (peer) =>
      this.#record(peer ? { ...sighting(peer), event: 'missed' } : { type: 'missed-log' }),
    )
    room.on('state', this.#recordState('room'))

    // Unicasts, broadcasts and requests share one channel, because their order is guaranteed across
    // all three.
    const chat = room.channel<Message, Key>('chat')
    chat.on('message', (message, { via }) => this.#received(message, via))
    chat.on('stream', (stream) => this.#call('read-stream', {}, () => this.#readStream(stream)))
    chat.on('file', (file) => this.#call('accept-file', {}, () => this.#acceptFile(file)))
  }

  #members(): readonly Peer<Presence>[] {
    return this.#room?.peers.filter(({ presence }) => presence.name !== undefined) ?? []
  }

  #broadcast(room: ReadyRoom<Presence>): Promise<boolean> {
    const members = room.peers.map(({ connectionId }) => connectionId)
    return this.#call('broadcast', { members }, (key) =>
      room.channel('chat').send(this.#message('broadcast', key)),
    )
  }

  #toPeer(kind: 'unicast' | 'request' | 'stream' | 'file', to: Peer<Presence>): Promise<boolean> {
    const chat = this.#room!.channel('chat')
    return this.#call(kind, { to: to.presence.name! }, async (key) => {
      if (kind === 'unicast') {
        return chat.send(this.#message(kind, key), { to })
      }

      if (kind === 'request') {
        return { reply: await chat.request(this.#message(kind, key), { to }) }
      }

      const bytes = bytesOf(key, Math.floor(this.#random.next() ** 3 * TRANSFER_BYTES_MAX))
      if (kind === 'file') {
        await chat.sendFile(new File([bytes], key), { to, ...FILE_LIMIT })
      } else {
        await this.#writeStream(await chat.open({ to }), key, bytes)
      }
    })
  }

  async #writeStream({ writable }: ByteStream, key: Key, bytes: Uint8Array): Promise<void> {
    const parts = [
      new TextEncoder().encode(`${key} ${bytes.length}`.padEnd(STREAM_HEADER_BYTES)) as Uint8Array,
    ]

    for (let at = 0; at < bytes.length; at += parts.at(-1)!.length) {
      parts.push(bytes.subarray(at, at + Math.ceil(this.#random.between(1, 50_000))))
    }

    // Pause between chunks, so that faults can occur in the middle of a stream.
    const source = new ReadableStream<Uint8Array>({
      async pull(controller) {
        await sleep(50)
        if (parts.length > 0) {
          controller.enqueue(parts.shift()!)
        } else {
          controller.close()
        }
      },
    })

    await source.pipeTo(writable)
  }

  async #readStream(stream: ByteStream): Promise<undefined> {
    const all = await readAll(stream)
    const [key, size] = new TextDecoder().decode(all.subarray(0, STREAM_HEADER_BYTES)).split(' ')
    this.#received({
      kind: 'stream',
      key: key as Key,
      size: Number(size),
      bytes: all.subarray(STREAM_HEADER_BYTES),
    })

    // Closing a failed writable throws a generic TypeError, whereas a pipe rejects with the real
    // reason.
    await new Blob([]).stream().pipeTo(stream.writable)
  }

  async #acceptFile(file: IncomingFile): Promise<undefined> {
    const bytes = new Uint8Array(await (await file.accept(FILE_LIMIT)).arrayBuffer())
    this.#received({ kind: 'file', key: file.name as Key, size: file.size, bytes })
  }

  // ---- the other features

  #listenToMail(): void {
    const mail = this.#waypost.channel<Message>('mail')
    mail.on('receipt', ({ id, state }) => this.#record({ type: 'receipt', id, state }))
    mail.on('message', (message, { from, to, via }) => {
      if (this.#options.hasLogin && from.userId !== message.userId) {
        console.error(`${message.key} of ${message.userId} was attributed to ${from.userId}`)
      }

      if (to === undefined) {
        this.#received(message, via)
      } else {
        this.#record({ type: 'copy', key: message.key, to: to.userId })
      }
    })
  }

  #mail(): Promise<boolean> {
    const to = this.#random.pick(
      Object.keys(this.#ids).filter((name) => this.#ids[name] !== this.id()),
    )
    const mail = this.#waypost.channel('mail')
    const isToUser = this.#options.hasLogin
    const options = isToUser ? { to: { userId: to }, copyToSelf: true } : { to: this.#ids[to]! }
    const { userId } = this.#waypost

    return this.#call('mail', { to, isToUser }, (key) =>
      mail.send({ ...this.#message('mail', key), userId }, options),
    )
  }

  async #openTopic(): Promise<undefined> {
    this.#topic = await openTopic<Message>(this.#waypost, 'news', { ...OPEN_LIMITS, mesh: true })
      .ready
    this.#topic.on('message', (message, { via }) => this.#received(message, via))
    this.#topic.on('missed', () => this.#record({ type: 'topic-missed' }))
    this.#topic.on('state', this.#recordState('topic'))
  }

  #sendToTopic(topic: Topic<Message>): Promise<boolean> {
    return this.#call(
      'topic',
      {},
      async (key) => void (await topic.send(this.#message('topic', key))),
    )
  }

  async #openDocument(url: string | undefined): Promise<undefined> {
    const document =
      url === undefined
        ? openDocument(this.#waypost.room('plan', { password: 'correct horse' }), OPEN_LIMITS)
        : openPrivateDocument(this.#waypost, url, OPEN_LIMITS)
    await document.ready

    this.#document = document
    this.#feed = this.#uses('post') ? openFeed<Key>(document, 'chat') : undefined
    this.recordContent('device')
    document.on('status', () =>
      this.#record({ type: 'saved', level: document.saved, edits: this.#edits }),
    )
  }

  #edit(document: SharedDocument): void {
    editsIn(document).push([`${this.#options.name}:${++this.#edits}`])
    this.#record({ type: 'saved', level: document.saved, edits: this.#edits })
  }

  #post(feed: Feed<Key>): Promise<boolean> {
    return this.#call('post', {}, async (key) => void (await feed.post(key, OPEN_LIMITS)))
  }

  #publishOrResolve(): Promise<boolean> {
    const dht = requireDht(this.#waypost)
    if (this.#random.next() < 0.5) {
      return this.#call('publish', {}, async (key) => ({
        sequence: `${(await dht.publish('latest', key)).sequence}`,
      }))
    }

    const to = this.#random.pick(Object.keys(this.#ids))
    return this.#call('resolve', { to }, async () => {
      try {
        return { sequence: `${(await dht.resolve(this.#ids[to]!, 'latest')).sequence}` }
      } catch (error) {
        if (error instanceof WaypostError && error.code === 'not-found') {
          return { sequence: '-1' }
        }

        throw error
      }
    })
  }

  async #openAgreement(members: readonly string[]): Promise<undefined> {
    this.#agreement = await openAgreement(await this.#waypost.room('vote', OPEN_LIMITS).ready, {
      members,
    }).ready
    this.#agreement.on('state', this.#recordState('agreement'))
    this.#agreement.on('decision', ({ number, key }) =>
      this.#record({ type: 'decision', number, key: key as Key }),
    )
  }

  #vote(agreement: ReadyAgreement): Promise<boolean> {
    return this.#call('vote', {}, async (key) => {
      const { proof } = await agreement.propose(key, key)
      return { decision: (await verifyDecision(proof, agreement.id)).number }
    })
  }

  /**
   * Opens a room, a topic or a document, and closes it again. The call is often aborted before it
   * has finished opening.
   */
  async #churn(): Promise<undefined> {
    const signal = AbortSignal.timeout(this.#random.pick([1, 30, 200, 20_000]))
    const open = this.#random.pick<() => Promise<{ close(): Promise<void> }>>([
      () => this.#waypost.room('side', { signal, presence: { name: this.#options.name } }).ready,
      () => openTopic(this.#waypost, 'side', { signal }).ready,
      () => openPrivateDocument(this.#waypost, 'side', { signal }).ready,
    ])

    const opened = await open()
    await sleep(this.#random.pick([0, 50, 1_500]))
    await opened.close()
  }
}

const editsIn = ({ doc }: SharedDocument) => doc.getArray<Key>('edits')
