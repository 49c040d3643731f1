// The small application that Ada and Bob run: a room with a chat, cursors and shared notes,
// mail and the DHT. It uses only Waypost's public API.

import { openDht } from '../../../client/dht/index.ts'
import { openDocument } from '../../../client/features/documents/index.ts'
import {
  createClient,
  type Peer,
  type ReadyWaypost,
  type Room,
  type RoomPeer,
  type Via,
  type Waypost,
} from '../../../client/index.ts'
import { openMail } from '../../../client/mail/index.ts'
import { sanitize } from '../../untrusted-text.ts'
import type { Visit } from '../visit.ts'
import { type AuthorPresence, fillNotes, Notes } from './notes.ts'

/** A position within a user's window, in fractions of its size. */
export interface PointerPosition {
  readonly x: number
  readonly y: number
}

interface Presence extends AuthorPresence {
  pointer?: PointerPosition | null
}

export interface ChatMessage {
  readonly key: number
  readonly author: string
  readonly isOwn: boolean
  readonly text: string
  /** How the message travelled. Undefined until it has reached a peer or a mailbox. */
  via?: Via
  error?: string
  /** The data URL of the picture that `text` is the hash of, once it has been fetched. */
  picture?: string
}

interface UserOptions {
  readonly name: string
  readonly visit: Visit
  onChange(): void
}

/** The chat drops its oldest messages beyond this number. */
const MESSAGES_MAX = 100
const MESSAGE_CHARS_MAX = 500
const NAME_CHARS_MAX = 16
/** How long the edge keeps a visitor's mail and files, and how long a message may be pending. */
const LIFETIME_MS = 3_600_000
/** The stories need everyone in the room, so we give up after this long, and show the cause. */
const OPEN_TIMEOUT_MS = 30_000
/**
 * All of the playground's peers are on one computer. They need no STUN or TURN server, and this way
 * their blocked attempts stay out of the edge's statistics about which networks can connect.
 */
const ON_ONE_COMPUTER = { iceServers: [] }

export class User {
  readonly name: string
  readonly waypost: ReadyWaypost
  readonly room: Room<Presence>
  readonly notes: Notes
  readonly messages: ChatMessage[] = []
  /** The hashes of the files that we have put into the DHT. */
  readonly publishedFiles = new Set<string>()
  /** The ids of our messages that are waiting in the friend's mailbox. */
  readonly waitingMail = new Set<string>()
  readonly #onChange: () => void
  /** Undefined for the user in a second tab, who only talks to the room. */
  #friendId: string | undefined
  #nextKey = 0

  static async open(options: UserOptions): Promise<User> {
    const { name, visit, onChange } = options
    const identity = `waypost-playground-${name.toLowerCase()}`
    const waypost = createClient({ ...ON_ONE_COMPUTER, edge: visit.edge, identity })
    openMail(waypost)

    const room = joinRoom(waypost, name, visit)
    const shared = openDocument(room, {
      initial: fillNotes,
      listed: false,
      timeoutMs: OPEN_TIMEOUT_MS,
    })
    await Promise.all([room.ready, shared.ready])

    return new User(options, await waypost.ready, room, new Notes(shared, name, onChange))
  }

  private constructor(
    options: UserOptions,
    waypost: ReadyWaypost,
    room: Room<Presence>,
    notes: Notes,
  ) {
    this.name = options.name
    this.waypost = waypost
    this.room = room
    this.notes = notes
    this.#onChange = options.onChange

    waypost.on('status', this.#onChange)
    room.on('change', this.#onChange)

    room.channel('chat').on('message', (text, { from, via }) => {
      this.#receive(displayName(from), text, via)
    })
  }

  /** Introduces the other user, to whom we can then write even while one of us is offline. */
  befriend(id: string, name: string): void {
    this.#friendId = id

    const mail = this.waypost.channel('mail')
    mail.on('message', (text, { from, via }) => {
      if (from.id === id) {
        this.#receive(name, text, via)
      }
    })

    mail.on('receipt', (receipt) => {
      this.waitingMail.delete(receipt.id)
      this.#onChange()
    })
  }

  /** The other user, while we can reach them through the room. */
  get friend(): RoomPeer<Presence> | undefined {
    return this.room.peers.findLast(({ id, via }) => id === this.#friendId && via !== undefined)
  }

  get hasMailbox(): boolean {
    const { mail } = this.waypost.status().report as { mail?: { state: string } }
    return mail?.state === 'open'
  }

  canReach(name: string): boolean {
    return this.room.peers.some(({ presence, via }) => presence.name === name && via !== undefined)
  }

  get roundTripMs(): number | undefined {
    const { links } = this.waypost.status()
    return links.find((link) => link.connectionId === this.friend?.connectionId)?.roundTripMs
  }

  /** Everyone in the room besides the two users. */
  get guests() {
    return this.room.peers
      .filter(({ id }) => id !== this.#friendId && id !== this.waypost.id)
      .map((peer) => ({ key: peer.connectionId, name: displayName(peer), via: peer.via }))
  }

  /** Shares the position of our mouse pointer, or null when it has left our window. */
  sharePointer(position: PointerPosition | null): void {
    if (this.room.state !== 'closed') {
      this.room.updatePresence({ pointer: position && { x: position.x, y: position.y } })
    }
  }

  /** Resolves to the message once it has either a `via` or an `error`. */
  async say(text: string): Promise<ChatMessage> {
    const message = this.#addMessage({ author: this.name, isOwn: true, text })

    try {
      message.via = await this.#send(text)
    } catch (error) {
      message.error = (error as Error).message
    }

    this.#onChange()
    return message
  }

  /** Resolves to the hash of the file. */
  async publish(content: string): Promise<string> {
    const dht = openDht(this.waypost)
    const bytes = new TextEncoder().encode(content)
    const hash = await dht.put(bytes, { ttlMs: LIFETIME_MS }).finally(() => dht.close())

    this.publishedFiles.add(hash)
    return hash
  }

  /** Fetches an SVG picture from the DHT, and resolves to its size in bytes. */
  async fetchPicture(hash: string): Promise<number> {
    const dht = openDht(this.waypost)
    const bytes = await dht.get(hash).finally(() => dht.close())

    this.showPicture(hash, new TextDecoder().decode(bytes))
    return bytes.length
  }

  /** Adds the picture to the messages that contain its hash. */
  showPicture(hash: string, svg: string): void {
    for (const message of this.messages.filter(({ text }) => text === hash)) {
      message.picture = `data:image/svg+xml,${encodeURIComponent(svg)}`
    }

    this.#onChange()
  }

  /** Uses the room's chat. If we have a friend whom the room cannot reach, it sends them mail. */
  async #send(text: string): Promise<Via> {
    if (this.#friendId === undefined || this.friend !== undefined) {
      const { via } = await this.room.channel('chat').send(text)
      return via
    }

    const options = { to: this.#friendId, ttlMs: LIFETIME_MS, timeoutMs: LIFETIME_MS }
    const { id, via } = await this.waypost.channel('mail').send(text, options)
    if (via === 'mailbox') {
      this.waitingMail.add(id)
    }

    return via
  }

  /** Anyone who knows the room's password can write to it, so messages are not trusted. */
  #receive(author: string, text: unknown, via: Via): void {
    if (typeof text === 'string') {
      this.#addMessage({ author, isOwn: false, text: sanitize(text, MESSAGE_CHARS_MAX), via })
    }
  }

  #addMessage(content: Omit<ChatMessage, 'key'>): ChatMessage {
    const message = { ...content, key: this.#nextKey++ }
    this.messages.push(message)

    if (this.messages.length > MESSAGES_MAX) {
      this.messages.shift()
    }

    this.#onChange()
    return message
  }
}

/** Adds a client that stores nothing to the room, and resolves to its id. */
export async function joinAsGuest(name: string, visit: Visit): Promise<string> {
  const waypost = createClient({ ...ON_ONE_COMPUTER, edge: visit.edge })
  const room = joinRoom(waypost, name, visit)

  // Without a listener, the chat's messages would queue up.
  const chat = room.channel('chat')
  chat.on('message', () => {})
  await chat.send('Count me in!')

  return (await waypost.ready).id
}

function joinRoom(waypost: Waypost, name: string, { room, password }: Visit): Room<Presence> {
  return waypost.room<Presence>(room, { password, presence: { name }, timeoutMs: OPEN_TIMEOUT_MS })
}

function displayName({ presence: { name } }: Peer<Presence>): string {
  const visibleName = typeof name === 'string' ? sanitize(name, NAME_CHARS_MAX) : ''
  return visibleName || 'Unnamed'
}
