// The public types of `waypost/documents`.

import type { Awareness } from 'y-protocols/awareness'
import type { Doc } from 'yjs'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { CallOptions, Closable, On } from '../core/index.ts'

/** `timeoutMs` (default: 30 seconds) and `signal` limit the opening. Only joining by an invitation waits for the edge. */
export interface DocumentOptions extends CallOptions {
  /** Everyone who knows name and password can read and write. Without it, the document is yours, and you invite others. */
  readonly password?: string
  /** Your own Y.Doc. Its content is merged into the document. */
  readonly doc?: Doc
  /** Fills a new document. It must make the same content on every device, and is called twice. */
  initial?(doc: Doc): void
  /** The version of your data's layout, from 0 to 65535. After an edit with a higher one, this client only reads. Default: 0. */
  readonly schema?: number
}

export interface SharedDocument extends Closable {
  readonly doc: Doc
  /** For editor bindings: cursors, names, colours. */
  readonly awareness: Awareness
  /** Opens this document for its members. It lets no other peer in. */
  readonly link: string
  /** Undefined after this client has left. */
  readonly role: Role | undefined
  /** True while this client is connected and has read all that the edge has. */
  readonly synced: boolean
  /** Where all edits in `doc` are by now. `device` needs a kept identity. */
  readonly saved: 'memory' | 'device' | 'edge'
  readonly problem: DocumentProblem | undefined
  /** The cause of the problem `refused`, if the edge or your `token()` gave one. */
  readonly error: WaypostError | undefined
  readonly members: DocumentMembers
  /** `status`: `role`, `synced`, `saved` or `problem` changed. */
  readonly on: On<{ status(document: SharedDocument): void; members(members: Member[]): void }>
}

/** docs/guides/documents.md says what to do about each. */
export type DocumentProblem =
  | 'over-quota'
  | 'quota'
  | 'newer-schema'
  | 'removed'
  | 'storage-failed'
  | 'read-only'
  | 'refused'
  | 'unverified'
  | 'damaged'
  | 'internal'
  | 'checkpoint-mismatch'

export type Role = 'read' | 'write' | 'admin'

export interface Member {
  readonly id: string
  readonly role: Role
}

/** Changes need the edge. A document with a password has no members. */
export interface DocumentMembers {
  list(): Member[]
  /** For admins. Resolves to a link that lets one identity join within seven days. Send it privately. */
  invite(role: Role, options?: CallOptions): Promise<string>
  /** Admins can remove a member, or cancel an unused link. Each member can leave by its own id. Rejects with `not-found` for other ids and links. */
  remove(peerOrLink: string, options?: CallOptions): Promise<void>
}

/** A document that this identity has opened, on any of its devices. */
export interface ListedDocument {
  /** Pass it to `openDocument`. */
  readonly link: string
  /** Undefined if the identity joined by an invitation. */
  readonly name: string | undefined
  /** The size at its last opening or closing. */
  readonly bytes: number
  readonly openedAt: Date
}

export interface FieldsOptions<T> {
  /** Settles concurrent writes. A function gets the versions, newest first. Default: `newest`. */
  readonly conflict?: 'newest' | 'ask' | ((versions: T[]) => T)
}

export interface SharedFields<T> {
  get(key: string): T | undefined
  /** Takes the values that messages take: JSON, `Map`, `Set`, `Date`, `bigint` and bytes. Others throw. */
  set(key: string, value: T): void
  delete(key: string): void
  keys(): string[]
  /** `conflict` is for `ask`. The newest version counts until the next `set`. */
  readonly on: On<{ change(key: string): void; conflict(key: string, versions: T[]): void }>
}
