// Stores a user's notices of posts (protocol/features/documents/feeds/notices.ts). Like shares, they
// are kept in the object of the user's catalogue, and reach the user over its socket.

import { encode } from '../../../protocol/core/base/formats/codec.ts'
import {
  chooseNoticeToDrop,
  NOTICES,
  NOTICES_MAX,
  type PostNotice,
} from '../../../protocol/features/documents/feeds/notices.ts'
import { documentFrame } from '../../../protocol/features/documents/frames.ts'

export interface StoredNotice extends PostNotice {
  /** The user who has made the post. */
  readonly author: string
}

const PREFIX = 'notice/'

export class NoticeList {
  readonly #rows: SyncKvStorage
  readonly #announce: (frame: Uint8Array) => void

  /** `announce` sends a frame to the user's connected devices. */
  constructor(rows: SyncKvStorage, announce: (frame: Uint8Array) => void) {
    this.#rows = rows
    this.#announce = announce
  }

  /** Returns what a device gets when it has just connected. */
  frames(): Uint8Array[] {
    const notices = this.#list()
    return notices.length > 0 ? [toFrame(notices)] : []
  }

  /** The post has paid for this. A notice that has been overtaken by a later one is ignored. */
  put(notice: StoredNotice): void {
    const earlier = this.#rows.get<StoredNotice>(PREFIX + notice.document)
    if (earlier === undefined) {
      this.#makeRoom()
    } else if ((earlier.postedAtMs - notice.postedAtMs || earlier.number - notice.number) > 0) {
      return
    }

    this.#rows.put(PREFIX + notice.document, notice)
    this.#announce(toFrame([notice]))
  }

  #makeRoom(): void {
    const notices = this.#list()
    const dropped = notices.length >= NOTICES_MAX ? chooseNoticeToDrop(notices) : undefined
    if (dropped !== undefined) {
      this.#rows.delete(PREFIX + dropped.document)
    }
  }

  #list(): StoredNotice[] {
    return Array.from(this.#rows.list<StoredNotice>({ prefix: PREFIX }), ([, notice]) => notice)
  }
}

function toFrame(notices: PostNotice[]): Uint8Array {
  return documentFrame('notices', 0, encode(NOTICES, notices))
}
