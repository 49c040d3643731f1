// The public types of `waypost/documents`.

import type { Awareness } from 'y-protocols/awareness'
import type { Doc } from 'yjs'
import type { Closable, On } from '../core/api/types.ts'

export interface DocumentOptions {
  /** Everyone who knows name and password can read and write. Another password opens another document. */
  readonly password: string
  /** Your own Y.Doc. Its content is merged into the document. */
  readonly doc?: Doc
  /** Fills a new document. It must make the same content on every device, and is called twice. */
  initial?(doc: Doc): void
}

export interface SharedDocument extends Closable {
  readonly doc: Doc
  /** For editor bindings: cursors, names, colours. */
  readonly awareness: Awareness
  /** Where all edits in `doc` are by now. `device` needs a kept identity. */
  readonly saved: 'memory' | 'device' | 'edge'
  /** After `refused`, the document connects only when it is opened again. */
  readonly problem: 'over-quota' | 'read-only' | 'refused' | 'storage-failed' | undefined
  readonly on: On<{ status(document: SharedDocument): void }>
}

export interface FieldsOptions<T> {
  /** Settles concurrent writes. A function gets the versions, newest first. Default: `newest`. */
  readonly conflict?: 'newest' | 'ask' | ((versions: T[]) => T)
}

export interface SharedFields<T> {
  get(key: string): T | undefined
  /** The value must be JSON. */
  set(key: string, value: T): void
  /** `conflict` is for `ask`. The newest version counts until the next `set`. */
  readonly on: On<{ change(key: string): void; conflict(key: string, versions: T[]): void }>
}
