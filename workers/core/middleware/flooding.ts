// Reports a peer to the blacklist when it keeps sending although its rate limit refuses it.

import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import {
  RATE_BUCKETS_MAX,
  REQUEST_REFUSALS_BURST,
} from '../../../protocol/core/edge/rate-limit/limits.ts'
import type { EdgeContext } from '../feature.ts'
import { reportOffence } from '../feature-hooks.ts'

/** A peer that causes more refusals than this counts as flooding. */
const REFUSAL_RATE = { perSecond: 5, burst: REQUEST_REFUSALS_BURST }
/** Each flooding peer is reported at most once a minute. */
const REPORT_RATE = { perSecond: 1 / 60, burst: 1 }

const refusalBuckets = new BucketTable(RATE_BUCKETS_MAX)
const reportBuckets = new BucketTable(RATE_BUCKETS_MAX)

/** Counts one refusal of a peer. `bucketName` identifies the peer together with its network. */
export function noteRefusal(
  c: EdgeContext,
  peer: Uint8Array,
  bucketName: string,
  nowMs: number,
): void {
  const isFlooding = !refusalBuckets.take(bucketName, REFUSAL_RATE, nowMs).ok
  if (isFlooding && reportBuckets.take(bucketName, REPORT_RATE, nowMs).ok) {
    reportOffence(c, peer, 'flooding')
  }
}
