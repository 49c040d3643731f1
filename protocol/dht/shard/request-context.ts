// What a DHT shard needs in order to execute a request, whether it is about records or providers.

import type { ProviderSelection } from '../provider-selection.ts'
import type { Quota } from './quota.ts'
import type { RecordView } from './record-view.ts'
import type { ShardStore } from './types.ts'

/** The retry delay for writes to a full shard that cannot split. */
export const SHARD_FULL_RETRY_MS = 60_000

export interface ShardContext {
  readonly store: ShardStore
  readonly quota: Quota
  readonly view: RecordView
  readonly selection: ProviderSelection
  readonly prefix: string
  /** The shard is too large, and cannot split further. */
  readonly isFull: boolean
  readonly nowMs: number
}
