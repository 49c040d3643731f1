// Verifies the edge's list of *hops*, the peers that forward private messages, for directory.ts.
// Each hop publishes its encryption keys as signed *records*, so that the edge cannot replace them.
//
// To save traffic, the edge omits a hop's records if they have not changed since our last read. We
// then reuse the keys from the previous list.

import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { isPeerId, type PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type HopKey,
  readHopRecord,
} from '../../../protocol/experimental/private/crypto/hop-record.ts'
import {
  type Hop,
  type HopList,
  hopsIn,
  LAYERS,
  type ListedHop,
} from '../../../protocol/experimental/private/directory.ts'
import { LAYER_HOPS_MAX } from '../../../protocol/experimental/private/limits.ts'

/** Asking for the records since this time returns all of them. */
export const BEGINNING_MS = 0
/** A hop has one key for the current period, and possibly another for the next. */
const RECORDS_MAX = 2

export interface KeyedHop extends Hop {
  /** The verified keys from the hop's records. */
  readonly keys: readonly HopKey[]
  /** When the hop published those records, or undefined if we lack them. */
  readonly recordsAtMs: number | undefined
}

export class VerifiedHops {
  readonly #suite: Suite
  #hops: readonly KeyedHop[] = []
  #recordsSinceMs = BEGINNING_MS

  constructor(suite: Suite) {
    this.#suite = suite
  }

  /** The hops of the newest list. */
  get hops(): readonly KeyedHop[] {
    return this.#hops
  }

  /** True if the newest list came without records that we do not have either. */
  get lacksRecords(): boolean {
    return this.#hops.some(({ recordsAtMs }) => recordsAtMs === undefined)
  }

  /** The next read needs only the records that were published since this time. */
  get recordsSinceMs(): number {
    return this.#recordsSinceMs
  }

  /** Replaces our hops with those of a new list, and resolves to them. */
  async update(list: HopList): Promise<readonly KeyedHop[]> {
    const listed = validHops(list)

    // If the edge has omitted records that we do not have, probably because we have switched edges,
    // we request all records next time.
    const lacksRecords = listed.some((hop) => areRecordsOmitted(hop) && !this.#findUnchanged(hop))
    this.#recordsSinceMs = lacksRecords ? BEGINNING_MS : list.frozenAtMs

    this.#hops = await Promise.all(listed.map((hop) => this.#resolveKeys(hop)))
    return this.#hops
  }

  /** Verifies a hop's records, or reuses the keys that we have if the edge has omitted them. */
  async #resolveKeys(listed: ListedHop): Promise<KeyedHop> {
    const { records, ...hop } = listed
    if (areRecordsOmitted(listed)) {
      const known = this.#findUnchanged(listed)
      return { ...hop, recordsAtMs: known?.recordsAtMs, keys: known?.keys ?? [] }
    }

    const readKey = (record: string) =>
      readHopRecord(this.#suite, hop.id, fromBase64url(record) ?? new Uint8Array())
    const keys = await Promise.all(records.slice(0, RECORDS_MAX).map(readKey))
    return { ...hop, keys: keys.filter((key) => key !== undefined) }
  }

  /** Returns our copy of a hop, unless its records have changed since. */
  #findUnchanged(hop: ListedHop): KeyedHop | undefined {
    return this.#hops.find(
      ({ id, recordsAtMs }) => id === hop.id && recordsAtMs === hop.recordsAtMs,
    )
  }
}

function areRecordsOmitted({ records }: ListedHop): boolean {
  return records.length === 0
}

/** Leaves out invalid ids, repeated hops, and the hops beyond the size limit of their layer. */
function validHops(list: HopList): ListedHop[] {
  const listed = LAYERS.flatMap((layer) => hopsIn(list.hops, layer).slice(0, LAYER_HOPS_MAX))
  const isFirst = (id: PeerId, index: number) => listed.findIndex((hop) => hop.id === id) === index

  return listed.filter(({ id }, index) => isPeerId(id) && isFirst(id, index))
}
