// Syncs a document without going through the edge. This identity's tabs always sync with each other
// in this way. Linked members do so only while at least one of them is cut off from the edge.
// Otherwise their links carry only live frames (live-frames.ts).
//
// Two peers greet each other with their Yjs state vectors, send each other what is missing, and
// then forward every new update. Each message also carries the ACL entries that its receiver
// lacks. All documents share the client's links, so a message starts with its document's *tag*.
//
// A peer may be a modified client, so we enforce the same rules as the edge. A link proves only its
// peer's id. Its rights come from a room that we share with it: the application's room for a room's
// document, and otherwise a hidden one (hidden-room.ts).

import { type ErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import {
  concat,
  equalBytes,
  utf8,
  WireError,
} from '../../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { unlessThrown } from '../../../../protocol/core/base/formats/parsing.ts'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { parsePeerId } from '../../../../protocol/core/identity/peer-id-codec.ts'
import { DENIED } from '../../../../protocol/core/wire/frame-registry.ts'
import { invitationExpiresAtMs } from '../../../../protocol/features/documents/acl-slot.ts'
import { type EpochKeys, presenceUse } from '../../../../protocol/features/documents/crypto/keys.ts'
import { deriveDocumentKey } from '../../../../protocol/features/documents/crypto/member-keys.ts'
import {
  encodeLogEntry,
  type LogEntry,
  needsSendRight,
} from '../../../../protocol/features/documents/entry.ts'
import {
  type Endpoint,
  extendCore,
  type FeatureHost,
  getConnectivity,
  getExtensions,
  getLinks,
  getRooms,
  loadCode,
  oncePer,
  openTabChannel,
  toContact,
  wallClockMs,
} from '../../../host/index.ts'
import type { Role } from '../api.ts'
import type { Vault } from '../vault/vault.ts'
import { decodeStateVector, EMPTY_UPDATE, encodeStateAsUpdate, encodeStateVector } from '../yjs.ts'
import type { DirectPeers, LiveFrames, UpdateSource } from './live-frames.ts'

/** The hidden room is named after the first 22 characters of the tag, which hold 132 bits. */
const ROOM_NAME_LENGTH = 22

/** A send fails with one of these codes if the link to the peer is lost. */
const LINK_LOST_CODES: readonly ErrorCode[] = ['peer-unreachable', 'timeout', 'closed']

const NOTHING_DENIED = 0

/** A client at the other end of a link, or all other tabs of this identity together. */
interface SyncPeer {
  readonly kind: 'peer' | 'tab'
  readonly endpoint: Endpoint
  readonly id: Uint8Array

  /** The peer's last greeting, which shows that it has the document open. */
  greeting?: Pick<Greeting, 'isOffline' | 'version'>

  /** How many ACL entries the peer has reported, or we have sent it since. */
  aclVersion: number

  /** True if the peer has missed a message, because its link's queue was full. */
  hasGap?: boolean
}

/** Says what the sender has. A `hello` asks for the receiver's own greeting, as an `answer`. */
interface Greeting {
  readonly kind: 'hello' | 'answer'
  readonly version: number
  readonly isOffline: boolean
  readonly stateVector: Uint8Array
}

interface SealedMessage {
  /** An `edit` is a live edit, exactly as the edge would relay it. */
  readonly kind: 'update' | 'edit' | 'presence'
  readonly epoch: number

  /** The ACL entries that the receiver lacks. It may need them to obtain the keys. */
  readonly roster: Uint8Array[]

  readonly sealed: Uint8Array
}

type Seal = (keys: EpochKeys) => Promise<Uint8Array>

/** Passes the client's events about links and rooms on to each of its documents. */
const getSharedLinks = oncePer((host: FeatureHost) => {
  const documents = new Set<PeerSync>()
  const linked = new Set<Endpoint>()
  const tellEach = (tell: (document: PeerSync) => void) => documents.forEach(tell)

  host.peers.onChange((endpoint, isConnected) => {
    linked[isConnected ? 'add' : 'delete'](endpoint)
    tellEach((document) => document.updateLink(endpoint, isConnected))
  })

  host.peers.onMessage((from, bytes) => tellEach((document) => document.receiveOnLink(from, bytes)))
  getLinks(host).onChange(() => tellEach(({ live }) => live.reviewPath()))
  getRooms(host).onMembersChange(() => tellEach((document) => document.followRoom()))
  extendCore(host, {
    onBlockChange: () => tellEach(({ live }) => live.presence.refresh()),
  })

  return { documents, linked }
})

export class PeerSync implements DirectPeers {
  readonly live: LiveFrames

  readonly #vault: Vault
  readonly #tag: Uint8Array
  readonly #incoming = new SerialQueue()

  /** By connection id. Our other tabs are listed under our own. */
  readonly #peers = new Map<string, SyncPeer>()

  /** The peers that count as present in the room, by connection id. */
  readonly #present = new Map<string, Endpoint>()

  /** The version of our ACL when `followAcl` last greeted the peers. */
  #greetedVersion: number

  #tabChannel: BroadcastChannel | undefined
  #hiddenRoom: Promise<(() => void) | undefined> | undefined

  /** Does nothing if this client lacks the document's keys. */
  static async start(live: LiveFrames): Promise<void> {
    const { vault } = live
    const { suite, room, epochs } = vault.members

    // The keys of the first epoch are the only ones that every member has, whenever it joined.
    const firstKey = epochs[0]?.readKey
    const tag = room
      ? await suite.hash.sha256(utf8(vault.id))
      : firstKey && (await deriveDocumentKey(suite, firstKey, 'room'))

    if (tag !== undefined && !vault.isClosing) {
      new PeerSync(live, tag).joinHiddenRoomIfShared()
    }
  }

  private constructor(live: LiveFrames, tag: Uint8Array) {
    const { vault } = live
    const { self, waypost } = vault.host
    this.live = live
    this.#vault = vault
    this.#tag = tag
    this.#greetedVersion = vault.members.acl.version
    live.peers = this

    // Only an identity that is stored on the device can be in use in other tabs too.
    const channelName = `waypost documents ${self.id} ${toBase64url(tag)}`
    this.#tabChannel = self.isPersistent ? openTabChannel(channelName) : undefined

    if (this.#tabChannel !== undefined) {
      const tabs = this.#add('tab', { id: self.id, connectionId: waypost.connectionId } as Endpoint)
      this.#tabChannel.onmessage = ({ data }) => this.#receive(tabs, data)
    }

    const { documents, linked } = getSharedLinks(vault.host)
    documents.add(this)
    for (const endpoint of linked) {
      this.updateLink(endpoint, true)
    }
  }

  close(): void {
    getSharedLinks(this.#vault.host).documents.delete(this)
    this.#peers.clear()
    this.#tabChannel?.close()
    this.#tabChannel = undefined
    void this.#hiddenRoom?.then((leave) => leave?.())
  }

  // ---- who is there -----------------------------------------------------------------------------

  updateLink(endpoint: Endpoint, isConnected: boolean): void {
    if (this.#peers.delete(endpoint.connectionId)) {
      this.#hidePresence(endpoint)
    }

    if (isConnected) {
      this.#add('peer', endpoint)
      this.followRoom()
    }

    this.live.reviewPath()
  }

  #add(kind: SyncPeer['kind'], endpoint: Endpoint): SyncPeer {
    const peer = { kind, endpoint, id: parsePeerId(endpoint.id), aclVersion: 0 }
    this.#peers.set(endpoint.connectionId, peer)

    if (this.live.isCutOff || kind === 'tab' || this.#present.has(endpoint.connectionId)) {
      this.#greet(peer)
    }

    return peer
  }

  /** Notes the linked peers that have entered or left the application's room. */
  followRoom(): void {
    if (this.#vault.members.room === undefined) {
      return
    }

    const linked = this.#inRoom.filter(({ connectionId }) => this.#peers.has(connectionId))
    const linkedIds = new Set(linked.map(({ connectionId }) => connectionId))

    for (const endpoint of this.#present.values()) {
      if (!linkedIds.has(endpoint.connectionId)) {
        this.#setPresent(endpoint, false)
      }
    }

    for (const endpoint of linked.filter(({ connectionId }) => !this.#present.has(connectionId))) {
      this.#setPresent(endpoint, true)
    }
  }

  /** Who is in the application's room or in the hidden one, with the rights that they have now. */
  get #inRoom(): readonly Endpoint[] {
    const { room } = this.#vault.members
    if (room === undefined) {
      return [...this.#present.values()]
    }

    // Peers who do not know the document's password could use our messages to test guesses.
    const joined = getRooms(this.#vault.host).get(room.name)
    return joined !== undefined && joined.password === room.password ? joined.members : []
  }

  #findInRoom({ id, connectionId }: Endpoint): Endpoint | undefined {
    return this.#inRoom.find((other) => other.connectionId === connectionId && other.id === id)
  }

  /** A document without a room joins a hidden one once another client has it open. */
  joinHiddenRoomIfShared(): void {
    const { host, members } = this.#vault
    const isNeeded = members.room === undefined && this.live.otherClientCount > 0

    if (isNeeded && getConnectivity(host).canConnect) {
      const name = toBase64url(this.#tag).slice(0, ROOM_NAME_LENGTH)

      this.#hiddenRoom ??= loadCode(() => import('./hidden-room.ts'))
        .then(({ joinHiddenRoom }) => joinHiddenRoom(this.#vault, name, this.#setPresent))
        .catch((error) => {
          // Updates still go through the edge, and we try again when the next client joins.
          this.#hiddenRoom = undefined
          return host.report.failure("joining the members' room")(error)
        })
    }
  }

  /** We ignore a peer until the room shows it, so both sides then compare their states. */
  readonly #setPresent = (endpoint: Endpoint, isPresent: boolean): void => {
    const { connectionId } = endpoint
    const peer = this.#peers.get(connectionId)

    if (!isPresent) {
      this.#present.delete(connectionId)
      this.#hidePresence(endpoint)
      return this.live.reviewPath()
    }

    this.#present.set(connectionId, endpoint)
    if (peer !== undefined) {
      this.#greet(peer)
    }
  }

  #hidePresence({ connectionId }: Endpoint): void {
    this.live.presence.forgetRoute(connectionId)
  }

  /** Call this when the ACL changes. A removed member's link stays, but its presence must go. */
  followAcl(): void {
    const { live } = this
    const { members } = this.#vault
    const isNewVersion = members.keys !== undefined && members.acl.version !== this.#greetedVersion
    if (isNewVersion) {
      this.#greetedVersion = members.acl.version
    }

    for (const peer of this.#peers.values()) {
      if (!this.#maySyncWith(peer)) {
        this.#hidePresence(peer.endpoint)
      } else if (isNewVersion && !live.isCutOff && this.#present.has(peer.endpoint.connectionId)) {
        this.#greet(peer)
      }
    }

    live.reviewPath()
  }

  /** Returns all other clients that are connected to the edge, if each can take live frames. */
  findEveryoneDirect(): Set<SyncPeer> | undefined {
    const { presence, otherClientCount } = this.live
    const peers = new Set<SyncPeer>()

    for (const { id, connectionId } of presence.senders.values()) {
      const peer = this.#peers.get(connectionId)
      if (peer?.endpoint.id !== id || !this.#takesLiveFrames(peer)) {
        return undefined
      }

      peers.add(peer)
    }

    return peers.size > 0 && peers.size === otherClientCount ? peers : undefined
  }

  /**
   * The peer needs our version of the ACL, to know our role and our keys. It must be in the room
   * even on an open edge, because that is where a ban shows while nobody talks to the log.
   */
  #takesLiveFrames(peer: SyncPeer): boolean {
    const { host, members } = this.#vault
    const { greeting, endpoint } = peer

    const isUpToDate = greeting?.version === members.acl.version && !greeting.isOffline
    const isAdmitted = this.#present.has(endpoint.connectionId) && this.#maySyncWith(peer)

    return isUpToDate && isAdmitted && getLinks(host).find(endpoint)?.isDirectInUse === true
  }

  // ---- what a peer may do -----------------------------------------------------------------------

  /**
   * Returns the rights that the peer lacks, as bits of `DENIED`, or undefined if we do not know.
   */
  #findDeniedRights({ kind, endpoint }: SyncPeer): number | undefined {
    const { host, members } = this.#vault
    const inRoom = kind === 'peer' ? this.#findInRoom(endpoint) : undefined
    if (inRoom !== undefined) {
      return inRoom.access?.denied ?? NOTHING_DENIED
    }

    // Without logins, the ACL is the only protection that a document without a room needs.
    const needsRoom = kind === 'peer' && (members.room !== undefined || host.edge.checksAccess)
    return needsRoom ? undefined : NOTHING_DENIED
  }

  #hasRight(peer: SyncPeer, right: 'send' | 'presence'): boolean {
    const denied = this.#findDeniedRights(peer)
    return denied !== undefined && (denied & DENIED[right]) === 0
  }

  /** If this is false, we neither send the peer anything nor accept anything from it. */
  #maySyncWith(peer: SyncPeer): boolean {
    const { status, members } = this.#vault

    // An ACL that conflicts with the edge's may list members that have been removed.
    const isSuspended = status.hasAclConflict && peer.kind === 'peer'
    if (isSuspended || this.#findDeniedRights(peer) === undefined) {
      return false
    }

    // If the ACL lists no users, the keys that a peer encrypts with prove its access.
    return members.isShared || this.#findListedRole(peer) !== undefined
  }

  /** An invitation has no role here, or its holder could take part without ever joining. */
  #findListedRole({ id }: SyncPeer): Role | undefined {
    const { isShared, acl } = this.#vault.members
    const slot = isShared ? undefined : acl.find(id)

    return slot?.invitation ? undefined : slot?.role
  }

  #acceptsAclEntry(peer: SyncPeer, entry: LogEntry): boolean {
    // A deletion erases this device's copy, which cannot be undone. Only the edge may report one.
    if (entry.kind === 'delete') {
      return false
    }

    // An admin's entries might come from a device that has since been removed, which only the edge
    // would refuse. So we take them from a peer only while we are cut off, or from our own tabs.
    if (needsSendRight(entry)) {
      return (this.live.isCutOff || peer.kind === 'tab') && this.#hasRight(peer, 'send')
    }

    // An invitation that has signed an entry must not have expired, unless an admin passes it on.
    const invitation = this.#vault.members.acl.signerOf(entry)?.invitation
    const isFromAdmin = this.#maySyncWith(peer) && this.#findListedRole(peer) === 'admin'

    return (
      invitation === undefined || isFromAdmin || wallClockMs() <= invitationExpiresAtMs(invitation)
    )
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** True if there is at least one peer to forward updates to. */
  get isActive(): boolean {
    return this.#receivers.length > 0
  }

  /** The peers that have the document open, and with which we sync directly right now. */
  get #receivers(): SyncPeer[] {
    const { isCutOff } = this.live

    return [...this.#peers.values()].filter(
      ({ kind, greeting }) => greeting && (kind === 'tab' || greeting.isOffline || isCutOff),
    )
  }

  greetLinkedPeers(): void {
    for (const peer of this.#peers.values()) {
      if (peer.kind === 'peer') {
        this.#greet(peer)
      }
    }
  }

  #greet(peer: SyncPeer, kind: Greeting['kind'] = 'hello'): void {
    const { live } = this

    if (this.#maySyncWith(peer)) {
      const { version } = this.#vault.members.acl
      this.#send(peer, {
        kind,
        version,
        isOffline: live.isCutOff,
        stateVector: encodeStateVector(live.local.doc),
      })
    }
  }

  /** Returns false, and sends nothing, if the live frame has to go through the edge. */
  trySendToEveryone(frame: Omit<SealedMessage, 'roster'>): boolean {
    const peers = this.findEveryoneDirect()
    for (const peer of peers ?? []) {
      this.#send(peer, { ...frame, roster: [] })
    }

    return peers !== undefined
  }

  async forwardUpdate(update: Uint8Array, source: UpdateSource): Promise<void> {
    for (const peer of this.#receivers) {
      // Our other tabs read the edge's log and its live edits themselves.
      const hasUpdate = peer === source || (peer.kind === 'tab' && source === 'edge')
      if (!hasUpdate) {
        await this.#sendUpdate(peer, update)
      }
    }
  }

  /** Other tabs get our presence only from the edge, because they could not tell if we crashed. */
  async forwardPresence(seal: Seal): Promise<void> {
    for (const peer of this.#receivers.filter(({ kind }) => kind === 'peer')) {
      await this.#sendSealed(peer, 'presence', seal)
    }
  }

  /**
   * The ACL does not say whether one of a group's users may write, so the encryption itself has
   * to prove that, as it does for live edits. We always sign, because the server adds the readers'
   * group when the first of them arrives, which may be after we have lost the edge.
   */
  #sendUpdate(peer: SyncPeer, update: Uint8Array): Promise<void> {
    const { live } = this
    const { members } = this.#vault

    return this.#sendSealed(peer, 'update', async (keys) => {
      if (live.isMuted && peer.kind === 'peer') {
        return NO_BYTES
      }

      if (members.group === undefined) {
        return keys.seal('peer', update)
      }

      return members.role === 'write' ? keys.sealLive(update, true) : NO_BYTES
    })
  }

  async #sendSealed(peer: SyncPeer, kind: SealedMessage['kind'], seal: Seal): Promise<void> {
    const { keys, acl } = this.#vault.members
    const { epoch } = acl
    if (keys === undefined || !this.#maySyncWith(peer)) {
      return
    }

    const sealed = await seal(keys)
    const missingEntries = acl.entries.slice(peer.aclVersion).map(encodeLogEntry)

    this.#send(peer, { kind, epoch, sealed, roster: missingEntries })
    peer.aclVersion = Math.max(peer.aclVersion, acl.version)
  }

  #send(peer: SyncPeer, message: Greeting | SealedMessage): void {
    const { host } = this.#vault
    const bytes = encodeCbor([message], 'message')
    if (peer.kind === 'tab') {
      return this.#tabChannel?.postMessage(bytes)
    }

    // Later edits may depend on one that the peer has missed, so we then compare our states again.
    const onSent = () => {
      if (peer.hasGap) {
        peer.hasGap = false
        this.#greet(peer)
      }
    }

    // A lost link is no error, because the next one starts afresh.
    const onFailure = (error: unknown) => {
      const code = error instanceof WaypostError ? error.code : undefined
      peer.hasGap ||= code === 'queue-full'

      if (code === undefined || !LINK_LOST_CODES.includes(code)) {
        host.report.failure('sending to a peer')(error)
      }
    }

    host.peers.send(peer.endpoint, concat([this.#tag, bytes])).then(onSent, onFailure)
  }

  // ---- receiving --------------------------------------------------------------------------------

  receiveOnLink(from: Endpoint, bytes: Uint8Array): void {
    const peer = this.#peers.get(from.connectionId)
    const isForUs = equalBytes(bytes.subarray(0, this.#tag.length), this.#tag)

    if (peer?.kind === 'peer' && isForUs) {
      this.#receive(peer, bytes.subarray(this.#tag.length))
    }
  }

  #receive(peer: SyncPeer, bytes: Uint8Array): void {
    const vault = this.#vault

    this.live.enqueue(this.#incoming, async () => {
      // We cannot decrypt the message yet, but the log may be about to deliver the keys.
      if (vault.members.keys === undefined) {
        await vault.idle()
      }

      const isStillLinked = this.#peers.get(peer.endpoint.connectionId) === peer
      if (!isStillLinked || this.live.local.isDamaged || !this.#maySyncWith(peer)) {
        return
      }

      const message = decodeMessage(bytes)
      await (isGreeting(message) ? this.#answer(peer, message) : this.#open(peer, message))
    })
  }

  /** Sends the peer what it lacks. */
  async #answer(
    peer: SyncPeer,
    { kind, version, isOffline, stateVector }: Greeting,
  ): Promise<void> {
    const { live } = this
    const { local } = live
    const { status } = this.#vault
    peer.greeting = { isOffline, version }
    peer.aclVersion = version
    live.reviewPath()

    if (kind === 'hello') {
      this.#greet(peer, 'answer')
    }

    // The Y.Doc may have edits that we must keep to ourselves. We send even an empty update,
    // because it carries the ACL entries that the peer lacks.
    const hasOnlyLoggedEdits = local.copy.pending.size === 0
    const mayShare = !local.hasDiverged && (hasOnlyLoggedEdits || status.writeAccess === 'allowed')
    await this.#sendUpdate(
      peer,
      mayShare ? encodeStateAsUpdate(local.doc, stateVector) : EMPTY_UPDATE,
    )

    // Once both of us reach the edge again, the peer's presence belongs to its socket there.
    if (!this.#receivers.includes(peer)) {
      this.#hidePresence(peer.endpoint)
    }

    live.announce()
  }

  async #open(peer: SyncPeer, message: SealedMessage): Promise<void> {
    const { kind, epoch, roster: entries, sealed } = message
    const { live } = this
    const { vault } = live
    const { members, host } = vault

    if (entries.length > 0) {
      const isAllowed = (entry: LogEntry) => this.#acceptsAclEntry(peer, entry)
      await vault.runAlone(
        async () => vault.status.hasAclConflict || members.add(entries, isAllowed),
      )
    }

    // Knowing a group's current keys is the only proof that the sender still has access.
    const { group } = members
    const needsCurrentKeys = group !== undefined || kind === 'edit'
    const keys = needsCurrentKeys ? members.keys : members.epochs[epoch]

    if (kind !== 'presence') {
      const update = await (needsCurrentKeys ? keys?.openLive(sealed) : keys?.open('peer', sealed))
      const mayWrite = this.#findListedRole(peer) !== 'read' && this.#hasRight(peer, 'send')
      if (update === undefined || !mayWrite || !this.#maySyncWith(peer)) {
        return
      }

      if (kind === 'edit') {
        live.applyLive(update, live.presence.findAddress(peer.endpoint), peer.endpoint.id)
      } else {
        live.applyUnlogged(update, peer, peer.kind === 'tab')
      }
    } else if (peer.kind === 'peer') {
      const { id, connectionId } = peer.endpoint
      const timed = await keys?.open(presenceUse(id), sealed)
      const isAccepted = this.#maySyncWith(peer) && this.#hasRight(peer, 'presence')

      // Only the application's room names its members' users.
      const inRoom = members.room && this.#findInRoom(peer.endpoint)
      const sender = inRoom
        ? toContact(inRoom)
        : { id, userId: getExtensions(host).userOfKey?.(id) }

      if (timed === undefined || !isAccepted) {
        return
      }

      if (this.#receivers.includes(peer)) {
        live.presence.receive(connectionId, { ...sender, connectionId }, timed, 'direct')
      } else {
        live.presence.receiveShortcut({ id, connectionId }, timed)
      }
    }
  }
}

function isGreeting(message: Greeting | SealedMessage): message is Greeting {
  return message.kind === 'hello' || message.kind === 'answer'
}

/** Throws a WireError if the message is malformed. */
export function decodeMessage(bytes: Uint8Array): Greeting | SealedMessage {
  const message = decodeCbor(bytes)[0] as Greeting | SealedMessage

  // The check itself throws if a field has a wrong type.
  if (!unlessThrown(() => isWellFormed(message))) {
    throw new WireError('bad-value')
  }

  return message
}

function isWellFormed(message: Greeting | SealedMessage): boolean {
  if (isGreeting(message)) {
    decodeStateVector(message.stateVector)
    return Number.isInteger(message.version) && typeof message.isOffline === 'boolean'
  }

  const { kind, epoch, roster: entries, sealed } = message
  const isKnownKind = ['update', 'edit', 'presence'].includes(kind)
  const areAllBytes = [sealed, ...entries].every((value) => value instanceof Uint8Array)

  return isKnownKind && Number.isInteger(epoch) && Array.isArray(entries) && areAllBytes
}
