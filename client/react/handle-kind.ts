// What `useHandle` needs to know about one kind of *handle*: an object that is opened, reports its
// state, and is closed again, such as a room or a document.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Handle } from '../core/index.ts'
import type { Watch } from './values.ts'

/**
 * `Parent` is what the handle is opened on, such as the client for a room. `Opened` is the handle's
 * type, and `Details` are the fields that it adds to the hook's status.
 */
export interface HandleKind<Parent, Name, Options, Opened, Details> {
  open(parent: Parent, name: Name, options: Options): Promise<Opened>
  /** Replaces `open` if the parent is a promise. Without it, the hook waits for that promise. */
  openEarly?(parent: Promise<Parent>, name: Name, options: Options): Promise<Opened>
  readonly watch: Watch<Opened>
  /** Returns the fields of the hook's status. */
  read(handle: Opened): Details & Pick<Handle, 'state' | 'error'>
  /**
   * If true, the hook's status includes `currentAttempt`, the promise that `open` has returned.
   * This is optional because it costs an extra render.
   */
  readonly reportsAttempts?: boolean
  /**
   * True if the hook keeps returning a handle that has closed for a reason of its own, such as a
   * member's removal, because its content can still be read.
   */
  readonly isReadableWhenClosed?: boolean
  /** If a handle closes with this error code, the hook opens a new one. */
  readonly reopensAfter?: WaypostError['code']
}
