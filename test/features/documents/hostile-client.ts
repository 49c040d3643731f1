// A member with a modified client. Its tab runs only the core, which gets it passes, tokens and
// links. It speaks the format of protocol/features/documents/README.md by itself, and reads the ACL
// from the edge's rows, as if the edge were on its side.

import type { Role } from '../../../client/features/documents/index.ts'
import type { FeatureHost, FeatureSocket } from '../../../client/host/index.ts'
import { DOCUMENT_SCOPE } from '../../../protocol/core/access/access.ts'
import { concat, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  deriveDocumentKey,
  type MemberKeys,
} from '../../../protocol/features/documents/crypto/member-keys.ts'
import {
  checkpointBody,
  encodeLogEntry,
  LOG_START,
  type LogEntry,
  type LogPosition,
} from '../../../protocol/features/documents/entry.ts'
import {
  documentFrame,
  encodeReadFrame,
  parseDocumentFrame,
  READ_SUBPROTOCOL_PREFIX,
  RESULTS,
  type RequestResult,
} from '../../../protocol/features/documents/frames.ts'
import { CHUNK_BYTES } from '../../../protocol/features/documents/limits.ts'
import { SECOND, type Tab, type TabOptions } from '../../sim/clients/team.ts'
import { Member } from './members.ts'
import type { Scene } from './scene.ts'

/** In a schedule, the edge may be down or may drop an answer. The attack then goes on without. */
const PATIENCE_MS = 3 * SECOND
const PING_INTERVAL_MS = 10 * SECOND
const HIDDEN_ROOM_NAME_LENGTH = 22

type Outcome = RequestResult | undefined
type Victim = { readonly tab: Tab }

export class HostileClient extends Member {
  readonly tab: Tab
  /** What linked peers have sent to this client. */
  readonly overheard: Uint8Array[] = []
  readonly #scene: Scene
  readonly #host: FeatureHost
  readonly #socket: FeatureSocket
  readonly #results: Outcome[] = []
  /** Begins each message on a link, and identifies the document. */
  #tag: Uint8Array = NO_BYTES

  /** Connects, by default with the keys of the tab's identity. Those need not be a member's. */
  static async open(scene: Scene, tab: Tab, keys?: MemberKeys): Promise<HostileClient> {
    const self = keys ?? (await scene.keysOf(tab))
    const client = await tab.run(() => new HostileClient(scene, tab, self))
    await client.#waitFor(() => client.#socket.isAccepted)
    await client.catchUp()

    return client
  }

  static async admit(scene: Scene, user: string, role: Role, options?: TabOptions) {
    const invitation = await scene.keysOfInvitation(await scene.invite(role))
    const client = await HostileClient.open(scene, await scene.openTab(user, options))

    const result = await client.append(await client.takePlace('join', invitation))
    if (result !== 'ok') {
      throw new Error(`${user} could not join: ${result}`)
    }

    return client
  }

  private constructor(scene: Scene, tab: Tab, self: MemberKeys) {
    super(scene.suite, scene.idBytes, self)
    this.tab = tab
    this.#scene = scene
    this.#host = scene.team.sdk.getFeatureHost(tab.waypost, 'documents')
    this.#host.peers.onMessage((_, bytes) => this.overheard.push(bytes))

    const { id, room } = scene
    const firstRead = {
      ...LOG_START,
      accessKey: self.accessKey,
      aclVersion: 0,
      checkpointSeq: 0,
    }
    this.#socket = this.#host.edge.createSocket({
      path: `v1/documents/${id}${room === undefined ? '' : `?room=${room}`}`,
      scope: room ?? DOCUMENT_SCOPE + id,
      subprotocols: (_, defaults) => [
        ...defaults,
        READ_SUBPROTOCOL_PREFIX + toBase64url(encodeReadFrame(firstRead)),
      ],
      onMessage: (bytes) => {
        this.#socket.markAccepted(PING_INTERVAL_MS)

        const frame = parseDocumentFrame(bytes)
        if (frame?.kind === 'result') {
          this.#results.push(RESULTS[frame.number])
        }
      },
      onLost: () => {},
      onEnd: () => {},
    })
    this.#socket.start()
  }

  // ---- the edge ---------------------------------------------------------------------------------

  /** Adopts the edge's ACL, and tells the edge that this client has read or skips the log. */
  async catchUp({ skipsLog = false } = {}): Promise<void> {
    const { log } = this.#scene
    if (!this.#socket.isAccepted) {
      await this.tab.run(() => this.#socket.networkChanged())
      await this.#waitFor(() => this.#socket.isAccepted)
    }

    await this.follow(log.acl)

    const { seq, digest } = log.head
    const known = { aclVersion: this.acl.version, checkpointSeq: log.checkpoint.seq }
    this.send(encodeReadFrame({ ...known, seq, digest, accessKey: this.self.accessKey, skipsLog }))
    await this.request(documentFrame('barrier'))
  }

  send(frame: Uint8Array): void {
    this.tab.start(() => this.#socket.send(frame))
  }

  /** Resolves to the next result that the edge sends. */
  async request(frame: Uint8Array): Promise<Outcome> {
    this.#results.length = 0
    this.send(frame)
    await this.#waitFor(() => this.#results.length > 0)

    return this.#results[0]
  }

  /** Appends an entry, and catches up if that has changed the ACL. */
  async append(entry: LogEntry, firstUnreadSeq = 0): Promise<Outcome> {
    const result = await this.request(appendFrame(entry, firstUnreadSeq))
    if (result === 'ok' && entry.kind !== 'edit') {
      await this.catchUp()
    }

    return result
  }

  async appendEdit(update: Uint8Array): Promise<Outcome> {
    await this.catchUp()
    return this.append(await this.edit(update))
  }

  /** Replaces the log with this content, by default up to its last entry. */
  async appendCheckpoint(
    content: Uint8Array,
    { isSealed = true, upTo }: { isSealed?: boolean; upTo?: LogPosition | undefined } = {},
  ): Promise<Outcome> {
    await this.catchUp()

    const blob = isSealed ? await this.keys.sealCheckpoint(content) : content
    for (let index = 0; index * CHUNK_BYTES < blob.length; index++) {
      const part = blob.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES)
      await this.request(documentFrame('upload', index, part))
    }

    const name = { hash: await this.suite.hash.sha256(blob), length: blob.length }
    const body = checkpointBody(name, upTo ?? this.#scene.log.head)
    return this.append(await this.sign('checkpoint', body))
  }

  async sendLive(update: Uint8Array): Promise<void> {
    this.send(documentFrame('edit', 0, await this.keys.sealLive(update, true)))
  }

  #waitFor(condition: () => boolean): Promise<void> {
    const { team } = this.#scene
    const deadlineMs = team.world.nowMs + PATIENCE_MS
    return team.until(() => condition() || team.world.nowMs >= deadlineMs, PATIENCE_MS)
  }

  // ---- links ------------------------------------------------------------------------------------

  /**
   * Gets links to these members through a room of the application. For a private document, it also
   * enters the hidden room in which they learn its rights.
   */
  async linkTo(...victims: Victim[]): Promise<void> {
    const { team, id, room } = this.#scene

    if (room === undefined) {
      const firstKey = this.epochs[0]?.readKey ?? NO_BYTES
      this.#tag = await deriveDocumentKey(this.suite, firstKey, 'room')

      const name = `${DOCUMENT_SCOPE}${id}/${toBase64url(this.#tag).slice(0, HIDDEN_ROOM_NAME_LENGTH)}`
      await this.tab.run(() => team.sdk.meet(this.#host, name, { accept: async () => true }).wait())
    } else {
      this.#tag = await this.suite.hash.sha256(utf8(id))
    }

    for (const { tab } of [this, ...victims]) {
      await tab.run((waypost) => waypost.room(room ?? 'lobby').ready)
    }

    await team.advance(3 * SECOND)
  }

  /** Resolves when the victim's client has the message, which it may then ignore. */
  tell({ tab }: Victim, message: object): Promise<void> {
    const bytes = concat([this.#tag, encodeCbor([message], 'message')])
    return this.tab.run(() => this.#host.peers.send(tab.waypost.id as PeerId, bytes))
  }

  /** Claims to be offline and to have nothing, which makes a member send its content. */
  greet(victim: Victim): Promise<void> {
    const stateVector = Uint8Array.of(0)
    return this.tell(victim, { kind: 'hello', version: 0, isOffline: true, stateVector })
  }

  tellSealed(
    victim: Victim,
    kind: 'update' | 'edit' | 'presence',
    sealed: Uint8Array,
  ): Promise<void> {
    return this.tell(victim, { kind, epoch: this.epochs.length - 1, roster: [], sealed })
  }

  tellAclEntry(victim: Victim, entry: LogEntry): Promise<void> {
    const entries = [encodeLogEntry(entry)]
    return this.tell(victim, { kind: 'update', epoch: 0, roster: entries, sealed: NO_BYTES })
  }
}

export const appendFrame = (entry: LogEntry, firstUnreadSeq = 0) =>
  documentFrame('append', firstUnreadSeq, encodeLogEntry(entry))
