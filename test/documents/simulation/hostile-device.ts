// A writer that breaks the rules: it ignores requests for checkpoints or writes false ones, and
// appends garbage or an edit that breaks Yjs.

import * as Y from 'yjs'
import type { DocumentAccess } from '../../../client/documents/access-types.ts'
import { LogConnection } from '../../../client/documents/log-connection.ts'
import type { Replica } from '../../../client/documents/replica.ts'
import { SyncFailure } from '../../../client/documents/sync-failure.ts'
import type { LogSocket, SocketListener } from '../../../client/documents/sync-types.ts'
import type { LogEntry } from '../../../protocol/documents/entry.ts'
import { checkpointBody } from '../../../protocol/documents/entry-bodies.ts'
import { type Environment, SimulatedDevice, type SimulatedTab } from './device.ts'

/** This marker must never appear in an honest member's document. */
export const FORBIDDEN = 'forbidden'

export function forbiddenUpdate(): Uint8Array {
  const doc = Object.assign(new Y.Doc({ guid: FORBIDDEN }), { clientID: 1 })
  doc.getMap('marks').set(FORBIDDEN, true)
  return Y.encodeStateAsUpdate(doc)
}

/** Nests 12,000 arrays and deletes the outermost, which overflows the stack of Yjs. */
export function harmfulUpdate(): Uint8Array {
  const [client, depth] = [2, 12_000]
  const number = (value: number): number[] =>
    value < 128 ? [value] : [128 | value, ...number(value >> 7)]

  // Each Yjs struct is encoded as the tag for a shared type (7), a reference to its parent, and the
  // tag for an array (0). The first parent is the root type "n".
  const inner = Array.from({ length: depth - 1 }, (_, clock) => [7, 0, client, ...number(clock), 0])
  const structs = [1, ...number(depth), client, 0, 7, 1, 1, 0x6e, 0, ...inner.flat()]
  return Uint8Array.from([...structs, 1, client, 1, 0, 1])
}

export class HostileDevice extends SimulatedDevice {
  /** An entry that this device signed while it was a member, but never sent. */
  backdated: LogEntry | undefined
  readonly #setting: Environment
  #connection: LogConnection | undefined

  constructor(setting: Environment, name: string, access: DocumentAccess) {
    super(setting, name, access)
    this.#setting = setting
  }

  async prepareBackdated({ membership }: Replica): Promise<void> {
    const sealed = await membership.keys?.seal('edit', forbiddenUpdate())
    if (sealed !== undefined) {
      this.backdated = await membership.sign('edit', sealed)
    }
  }

  /**
   * Appends bytes that cannot be decrypted, are not a valid update, or depend on an update that
   * does not exist.
   */
  appendGarbage(replica: Replica): void {
    const { random } = this.#setting
    const doc = Object.assign(new Y.Doc({ guid: this.name }), { clientID: random.u32() })
    doc.getText('body').insert(0, 'a')

    const before = Y.encodeStateVector(doc)
    doc.getText('body').insert(1, 'b')

    const content = random.chance(0.5)
      ? Y.encodeStateAsUpdate(doc, before)
      : Uint8Array.of(200, random.u32())
    this.appendEdit(replica, content, random.chance(0.7))
  }

  appendEdit(replica: Replica, content: Uint8Array, isSealed = true): void {
    this.#append(replica, async () => {
      const sealed = isSealed ? await replica.membership.keys?.seal('edit', content) : undefined
      return [await replica.membership.sign('edit', sealed ?? content)]
    })
  }

  protected override connect(tab: SimulatedTab, listener: SocketListener): LogSocket {
    return super.connect(tab, {
      beginAttempt: listener.beginAttempt,
      onLost: (refusal) => {
        this.#connection?.close()
        listener.onLost(refusal)
      },
      onFrame: (frame) => {
        if (frame.kind === 'checkpointWanted') {
          return
        }

        if (frame.kind === 'result' && this.#connection?.isOpen) {
          this.#connection.receiveResult(frame)
        } else {
          listener.onFrame(frame)
        }
      },
    })
  }

  /** Replaces the log with this content, by default up to its last entry. */
  appendCheckpoint(
    replica: Replica,
    content: Uint8Array,
    { isSealed = true, row = -1 } = {},
  ): void {
    const { membership, storedCopy } = replica

    this.#append(replica, async () => {
      const sealed = isSealed ? await membership.keys?.seal('checkpoint', content) : undefined
      const blob = sealed ?? content
      const name = { hash: await this.#setting.suite.hash.sha256(blob), length: blob.length }
      const body = checkpointBody(name, storedCopy.rows.at(row) ?? storedCopy.position)

      return [await membership.sign('checkpoint', body), blob]
    })
  }

  #append({ logSync }: Replica, make: () => Promise<[LogEntry, Uint8Array?]>): void {
    const appending = logSync.enqueue(async () => {
      if (!logSync.isSynced) {
        return
      }

      const connection = new LogConnection((frame) => logSync.send(frame))
      this.#connection = connection
      const [entry, blob] = await make()
      await connection.append(entry, { blob }).finally(() => connection.close())
    })

    // The attack simply ends if the connection is lost.
    appending.catch((error) => {
      if (!(error instanceof SyncFailure)) {
        throw error
      }
    })
  }
}
