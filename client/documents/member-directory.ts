// Connects a document's members to the edge's *user directory*, which knows the logged-in user
// behind each peer id. The code that calls the directory (sharing.ts) is loaded on demand. A
// document that is open only for the background sync never uses the directory.
//
// A *share* puts the document into the list of a user who has been added to it.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import type { FeatureHost } from '../core/index.ts'
import type { DocumentMember } from './api.ts'
import type { PublishedIdentity } from './roster-changes.ts'

/** Looks up users, and tells them about one document. */
export interface Sharing {
  findUserId(peerId: PeerId): Promise<string | undefined>
  findUser(userId: string): Promise<UserRecord>
  /** Resolves to the id of every identity that the user has or had, trusted or not. */
  listPeerIds(userId: string): Promise<string[]>
  /** Throws if the peer's user has changed keys, and the application has not approved that yet. */
  checkKey(peerId: PeerId): void
  /** Fetches the user's published keys. Call `send` once the user is a member. */
  prepareShare(user: UserRecord): Promise<{ identity: PublishedIdentity; send(): Promise<void> }>
  withdrawShare(peerId: PeerId): Promise<void>
}

interface SharingSource {
  loadSharing(): Promise<Sharing>
  /** Resolves to the document's name, which invite URLs carry. */
  findName(): Promise<string>
}

interface WatchedMembers {
  list(): DocumentMember[]
  isClosing(): boolean
  onUserIdsChange(): void
}

export class MemberDirectory {
  readonly #host: FeatureHost
  readonly #members: WatchedMembers
  #source: SharingSource | undefined
  #userIdsFingerprint = ''
  /** The members about whom we have asked the directory since the document was opened. */
  readonly #lookedUpIds = new Set<string>()
  /** Lookups run one at a time, so that a large document stays within the client's rate limit. */
  readonly #lookups = new SerialQueue()

  constructor(host: FeatureHost, members: WatchedMembers) {
    this.#host = host
    this.#members = members
  }

  /** Allows lookups and shares. Call this before handing the document to the application. */
  enable(source: SharingSource): void {
    this.#source = source
    this.identifyMembers()
  }

  /** Changes whenever a lookup finds another user id for a member. */
  get userIdsFingerprint(): string {
    return this.#userIdsFingerprint
  }

  loadSharing(): Promise<Sharing> {
    return this.#requireSource().loadSharing()
  }

  findDocumentName(): Promise<string> {
    return this.#requireSource().findName()
  }

  /** Resolves to undefined if the peer id belongs to no user that we can find. */
  async findUserOfPeer(peerId: PeerId): Promise<UserRecord | undefined> {
    if (!this.#canLookUp) {
      return undefined
    }

    const sharing = await this.loadSharing()
    const userId = await sharing.findUserId(peerId)
    sharing.checkKey(peerId)

    return userId === undefined ? undefined : sharing.findUser(userId)
  }

  /** A failure is only reported, because a leftover share grants no access. */
  async withdrawShare(peerId: PeerId): Promise<void> {
    if (this.#canLookUp) {
      await this.loadSharing()
        .then((sharing) => sharing.withdrawShare(peerId))
        .catch(this.#host.report.failure('withdrawing a share'))
    }
  }

  /**
   * Looks up each member's user in the background. A lookup that fails is repeated when the
   * document reconnects or its members change.
   */
  identifyMembers(): void {
    this.#lookups
      .run(() => this.#lookUpMembers())
      .catch(this.#host.report.failure('looking up members'))
  }

  async #lookUpMembers(): Promise<void> {
    const members = this.#members

    for (const { id, userId: listedUserId } of members.list()) {
      if (members.isClosing() || !this.#canLookUp) {
        return
      }

      // We check a listed user id only once. A member without one is looked up every time.
      const isIdentified = listedUserId !== undefined && this.#lookedUpIds.has(id)
      if (isIdentified) {
        continue
      }

      // The client remembers each user that it finds, and `list()` reads the user ids from there.
      const sharing = await this.loadSharing()
      const foundUserId = await sharing.findUserId(id as PeerId)
      this.#lookedUpIds.add(id)

      if (foundUserId !== listedUserId) {
        this.#userIdsFingerprint = JSON.stringify(members.list().map(({ userId }) => userId))
        members.onUserIdsChange()
      }
    }
  }

  get #canLookUp(): boolean {
    const hasLogins = this.#host.edge.checksAccess || this.#host.waypost.userId !== undefined
    return hasLogins && this.#source !== undefined
  }

  #requireSource(): SharingSource {
    if (this.#source === undefined) {
      throw new WaypostError('internal', 'the application has not opened this document')
    }

    return this.#source
  }
}
