// The public types of `waypost/documents`.

import type { DeclaredPresence } from '../../../protocol/core/base/declarations.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type {
  CallOptions,
  Handle,
  HandleEvents,
  HandleOptions,
  ListenerOptions,
  On,
  PresenceEvents,
  PresenceScope,
  Room,
} from '../../host/index.ts'
import type {
  Attachment,
  AttachmentCallOptions,
  AttachmentTransferOptions,
} from '../attachments/index.ts'
import type { Doc } from './yjs.ts'

/** The options of `openDocument()`. */
export interface DocumentOptions extends HandleOptions {
  /** Your own Y.Doc. Its content is merged into the document. */
  readonly doc?: Doc
  /**
   * Adds the initial content of a new document. Devices recognise each other's initial content by
   * its hash, so that it appears only once. The function is therefore called twice, first to get
   * that hash, and must always produce the same content. Do not use the time or random values in
   * it, and do not change it for an existing document.
   */
  initial?(doc: Doc): void
  /**
   * The schema version of your data model, from 0 to 65535. Once the document contains an edit that
   * was made with a higher one, this client can no longer write to it. Default: 0.
   */
  readonly version?: number
  /**
   * Pass false to keep the document out of `listDocuments`, `watchDocuments` and `useDocuments`,
   * for example if it holds your app's settings. Pass it each time that you open
   * the document. Default: true.
   */
  readonly listed?: boolean
}

/** The options of `openPrivateDocument()`. */
export interface PrivateDocumentOptions<Presence extends object = DeclaredPresence>
  extends DocumentOptions {
  /** Your initial presence, which the others see as `peer.presence`. */
  readonly presence?: Partial<NoInfer<Presence>>
}

/** A document after `await document.ready`, when its id and its URL are known. */
export type ReadyDocument<Document extends SharedDocument = SharedDocument> = Document & {
  readonly [Field in keyof Document & ('id' | 'url')]: string
}

/**
 * A room's document, as returned by `openDocument()`. Its peers and their presence are the room's.
 * Once it has its content, it is `online` whenever the room is and it has caught up.
 */
export interface RoomDocument<Presence extends object = DeclaredPresence> extends SharedDocument {
  readonly room: Room<Presence>
  readonly ready: Promise<ReadyDocument<RoomDocument<Presence>>>
}

/**
 * A document with a list of members, as returned by `openPrivateDocument()`. It is in no room, so
 * it has `peers` of its own: the clients that have it open. Only members can see their presence.
 * Every presence field is optional, because a peer can open the document without a presence.
 */
export interface PrivateDocument<Presence extends object = DeclaredPresence>
  extends SharedDocument,
    Omit<PresenceScope<Partial<Presence>>, 'on'> {
  readonly ready: Promise<ReadyDocument<PrivateDocument<Presence>>>
  /**
   * A URL that opens this document for existing members. It does not grant access to anyone else.
   * It is set once the document is ready. It begins with the current page's address, including its
   * query, but `openPrivateDocument` needs only the part from `#` on.
   */
  readonly url: string | undefined
  readonly members: DocumentMembers
  /** Adds a listener, and returns a function that removes it. */
  readonly on: On<PrivateDocumentEvents<Presence>>
}

/**
 * What all open documents have in common. Edit the content through `doc`. If a document cannot sync
 * or save, `error` says why, and docs/reference/errors.md explains how to handle each code.
 *
 * Its `state` is `loading` until it has its content, and `online` while it has received everything
 * that the edge has stored.
 */
export interface SharedDocument extends Handle {
  /**
   * Resolves once `doc` has its content: from this device if that has synced or edited the document
   * before, and otherwise from the edge. Until then, an empty `doc` does not mean that the document
   * is empty, so do not write defaults into it.
   *
   * @example
   * await notes.ready
   * if (notes.doc.getText('body').length === 0) console.log('Nothing here yet')
   */
  readonly ready: Promise<ReadyDocument>
  /**
   * Identifies the document for all members. Tokens and the `authorize` hook name private documents
   * by this id. It is set once the document is ready.
   */
  readonly id: string | undefined
  /** The content, as an ordinary `Y.Doc` that works with any Yjs editor binding. */
  readonly doc: Doc
  /**
   * This client's role. It is undefined while the document is loading, once the client has left,
   * been removed or been refused by the room, and once the document has been deleted or the user
   * signed out.
   */
  readonly role: Role | undefined
  /**
   * The most durable place that your edits in `doc`, and your attached files, have reached. Other
   * people's edits count only if yours may depend on them. `device` requires a persistent identity.
   */
  readonly saved: 'memory' | 'device' | 'edge'
  /**
   * Loads and saves. It resolves once `doc` has everything that the edge had stored at the time of
   * the call, and the edge has stored all earlier edits and attached files. Documents sync by
   * themselves, so call it only where you must wait for that, and not for every keystroke.
   *
   * @throws {WaypostError} the document's `error`, such as `read-only` or `quota`, or `timeout`
   * without the edge. The document keeps trying afterwards.
   * @example
   * notes.doc.getArray('log').push(['deployed'])
   * await notes.sync()
   */
  sync(options?: CallOptions): Promise<void>
  /**
   * Encrypts a file and stores it at the edge, for as long as this document exists. Resolves to a
   * small reference, which you put into `doc` or into a message. Others get the file with
   * `attachments.download()`, and only when they ask for it.
   *
   * When it resolves, the edge has the whole file or, if the edge was out of reach, this device has
   * stored it. A stored file is uploaded later like an edit, even after a reload, and `sync()`
   * waits for that. Until then `saved` is not `edge`, and only this device can download it: others
   * get `not-uploaded`. If the edge refuses it or the upload keeps failing, it stays on the device
   * and is tried again, and the document's `error` has the cause and the file's `attachmentId`.
   *
   * With a room's document, the first call in a page downloads its code, and so needs your site.
   *
   * You can also pass an existing attachment, which needs the edge:
   * - One of this document's is brought back after `detach()`.
   * - Any other, of up to 64 MiB, is copied into this document. If the same user copies it again,
   *   the result is the same copy.
   *
   * @throws {WaypostError} `read-only` or `not-allowed` unless this client may edit the document,
   * `quota` if the daily allowance cannot cover the file, `too-large` above 256 MiB, or
   * `edge-unreachable` or `timeout` if the edge is out of reach and the file cannot wait on this
   * device. That needs a persistent identity, and a file of at most 64 MiB. On a full disk, the
   * code is `storage-failed`.
   * @example
   * notes.doc.getArray('photos').push([await notes.attach(file)])
   */
  attach(file: Blob | Attachment, options?: AttachmentTransferOptions): Promise<Attachment>
  /**
   * Deletes one of this document's attachments. For a week, any writer can bring it back with
   * `attach(attachment)`, and the edge then erases it. The edge cannot see references, so removing
   * one from `doc` does not delete the file. This call needs the edge, unless the file is still
   * waiting on this device. That one is deleted for good, and the edge is told later, like an edit.
   *
   * @throws {WaypostError} `read-only` or `not-allowed` unless this client may edit the document.
   * @example
   * await notes.detach(await notes.attach(file))
   */
  detach(attachment: Attachment, options?: AttachmentCallOptions): Promise<void>
  /**
   * Closes this handle. The last handle first sends the unsaved edits. It waits for the edge for up
   * to a second if this device has stored them, and otherwise for up to ten.
   *
   * @throws {WaypostError} `unsent-work` if an edit exists only in memory. The document is closed
   * anyway, and `doc` still has the edit.
   * @example
   * await notes.close()
   */
  close(): Promise<void>
  /**
   * Deletes the document for all members, at the edge and on their devices, and closes its handles
   * with the error `deleted`. Only admins can do this, so only your server can delete a room's
   * document. An admin can undo it for a week with `undeleteDocument()`. After that, the edge
   * erases the content, and the document's name cannot be used again.
   *
   * @throws {WaypostError} `not-allowed` unless this client is an admin whose token allows writing,
   * or `timeout` without the edge.
   * @example
   * if (confirm('Delete these notes for everyone?')) await notes.delete()
   */
  delete(options?: CallOptions): Promise<void>
  /**
   * Downloads the newest version that the edge still has from this date or earlier. It may be much
   * older, so look at it before you restore it. Only admins can do this.
   *
   * @throws {WaypostError} `not-found` if no version is that old, `not-allowed` unless this client
   * is an admin, or `timeout` without the edge.
   * @example
   * const version = await notes.versionAt(new Date('2027-03-01T09:00'))
   * console.log(version.savedAt, version.doc.getText('body').toString())
   */
  versionAt(date: Date, options?: CallOptions): Promise<DocumentVersion>
  /**
   * Replaces the whole content with a copy of an earlier version, for all members, and resolves
   * once the edge has stored it. Members and roles do not change. This is an edit like any other,
   * so after a timeout it stays on the device and is sent later.
   *
   * @throws {WaypostError} `not-allowed` unless this client is an admin, or a writer of a room's
   * document. Otherwise the document's `error`, if it cannot be saved.
   * @example
   * await notes.restore(await notes.versionAt(new Date('2027-03-01T09:00')))
   */
  restore(version: DocumentVersion, options?: CallOptions): Promise<void>
  /**
   * Drops the edits and posts that the edge lacks, and detaches the files that wait. A `Y.Doc`
   * cannot forget an edit, so the document's handles close with the error `discarded`, in all tabs,
   * and you open it again. It also works before the document is ready, and after the member has
   * been removed, until you call `close()`.
   *
   * @example
   * if (notes.error?.code === 'read-only') await notes.discardUnsent()
   */
  discardUnsent(): Promise<void>
  /**
   * Adds a listener, and returns a function that removes it.
   *
   * @example
   * notes.on('status', ({ saved }) => console.log(saved === 'edge' ? 'Saved' : 'Saving …'))
   */
  readonly on: Handle['on'] &
    ((event: 'status', listener: DocumentEvents['status'], options?: ListenerOptions) => () => void)
}

/** An earlier version of a shared document, from `versionAt()` or from a snapshot of your own. */
export interface DocumentVersion {
  /** A separate `Y.Doc` with the content of that time. It is not synced. */
  readonly doc: Doc
  /** When the edge stored this version. */
  readonly savedAt: Date
}

/** The events of every document. */
export interface DocumentEvents extends HandleEvents {
  /**
   * `role`, `saved` or `error` changed. A document that has closed because the user lost access
   * still saves edits on the device, so it emits this event until you call `close()`.
   */
  status(document: SharedDocument): void
}

/** The events of a private document. */
export interface PrivateDocumentEvents<Presence extends object = DeclaredPresence>
  extends DocumentEvents,
    PresenceEvents<Partial<Presence>> {
  /** The list of members changed. */
  members(members: DocumentMember[]): void
}

/** What a member may do: read the document, also edit it, or also manage its members. */
export type Role = 'read' | 'write' | 'admin'

/** A member of a shared document. */
export interface DocumentMember {
  readonly id: string
  /**
   * The member's user, according to the edge's user directory. It is undefined without logins, and
   * until this device's first lookup has finished.
   */
  readonly userId: string | undefined
  readonly role: Role
}

/**
 * Manages who can access a private document. Changes require a connection to the edge.
 */
export interface DocumentMembers {
  /**
   * Returns the current members with their roles.
   *
   * @example
   * for (const { userId, role } of notes.members.list()) console.log(userId, role)
   */
  list(): DocumentMember[]
  /**
   * Makes a user a member, or changes the role of a member. The document appears in the user's
   * `listDocuments()` on all of their devices, even if they are offline now. Only admins can do
   * this.
   *
   * @throws {WaypostError} `not-found` if the user has never connected, or `mailbox-full` if too
   * many unopened documents are waiting. In that case they have become a member, but the document
   * is not on their list.
   * @example
   * await notes.members.add({ userId: 'bob' }, 'write')
   */
  add(
    userOrPeer: { readonly userId: string } | string,
    role: Role,
    options?: CallOptions,
  ): Promise<void>
  /**
   * Creates an invite URL that one identity can use to join within seven days. Only admins can
   * invite. The URL is a secret, so send it privately.
   *
   * @example
   * const url = await notes.members.invite('write')
   */
  invite(role: Role, options?: CallOptions): Promise<string>
  /**
   * Removes a member or cancels an unused invite URL. Only admins can remove others, but any member
   * except the last admin can leave by passing its own id.
   *
   * @throws {WaypostError} `not-found` if there is no such member or invitation.
   * @example
   * await notes.members.remove({ userId: 'bob' })
   */
  remove(userPeerOrUrl: { readonly userId: string } | string, options?: CallOptions): Promise<void>
}

/**
 * The listener of `watchDocuments()`. `error` says why the list may be out of date, if the edge has
 * refused this client or the device's storage has failed.
 */
export type ListListener = (documents: ListedDocument[], error?: WaypostError) => void

/**
 * A document that this identity has opened on any of its devices, or that another user has shared
 * with it.
 */
export interface ListedDocument {
  readonly id: string
  /** The URL to pass to `openPrivateDocument`, unless `room` is set. */
  readonly url: string
  /**
   * The name that its creator gave it, if known. Documents of different users can have the same
   * name, so open them by `url`.
   */
  readonly name: string | undefined
  /** Set if this is a room's document. Open it with `openDocument(waypost.room(room))`. */
  readonly room?: string
  /** The id of the user who added this identity with `members.add`. */
  readonly sharedBy: string | undefined
  /** The size of the document when it was last opened or closed. */
  readonly bytes: number
  /** Undefined for a shared document that this identity has not opened yet. */
  readonly openedAt: Date | undefined
  /**
   * The newest post that another user has made in this document's feeds. It follows them without
   * opening the document, if that is a private one with at most ten members.
   */
  readonly newestPost?: { readonly feed: string; readonly number: number; readonly postedAt: Date }
  /** When one of the user's devices learned of the deletion. Set only in a list of deleted ones. */
  readonly deletedAt?: Date
}

/** The options of `listDocuments()`. */
export interface ListOptions extends CallOptions {
  /** Lists the documents that were deleted in the last week, instead of the others. */
  readonly deleted?: boolean
}

/** The options of `fields()`. */
export interface FieldsOptions<T> {
  /**
   * How to resolve concurrent writes. A function receives the conflicting values, newest first.
   * Default: `newest`.
   */
  readonly conflict?: 'newest' | 'ask' | ((values: T[]) => T)
}

/** A key-value view of a shared document, as returned by `fields()`. */
export interface SharedFields<T> {
  /** Returns the value of a key, or undefined if it has none. */
  get(key: string): T | undefined
  /**
   * Sets the value of a key. It accepts the same values as a message (JSON, `Map`, `Set`, `Date`,
   * `bigint` and bytes), and throws for anything else.
   */
  set(key: string, value: T): void
  /** Removes a key and its value. */
  delete(key: string): void
  /** Returns all keys that have a value. */
  keys(): string[]
  /**
   * `conflict` fires only with the option `conflict: 'ask'`. After a conflict, `get` returns the
   * newest value until the key is set again.
   */
  readonly on: On<{ change(key: string): void; conflict(key: string, values: T[]): void }>
}
