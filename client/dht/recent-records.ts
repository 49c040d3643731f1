// Keeps the newest version of each signed record that this client has recently published or looked
// up. The DHT may answer with an older version or with none, and signed-records.ts then uses this
// one.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { compareRecords } from '../../protocol/dht/records/precedence.ts'
import {
  type Key,
  recordExpiryMs,
  type SignedRecord,
  type Verified,
} from '../../protocol/dht/types.ts'

/** This many records take at most 600 KB of memory. */
const RECORDS_MAX = 64

export class RecentRecords {
  readonly #records = new BoundedMap<string, Verified<SignedRecord>>(RECORDS_MAX)

  /** Returns the record of this key, unless it has expired. */
  get(key: Key, dateMs: number): Verified<SignedRecord> | undefined {
    const known = this.#records.get(toBase64url(key))
    return known !== undefined && recordExpiryMs(known) > dateMs ? known : undefined
  }

  /** Keeps and returns the newer of this record and the version that we already have. */
  keepNewest(record: Verified<SignedRecord>, dateMs: number): Verified<SignedRecord> {
    const known = this.get(record.key, dateMs)
    const newest = known !== undefined && compareRecords(known, record) > 0 ? known : record
    this.#records.set(toBase64url(record.key), newest)

    return newest
  }
}
