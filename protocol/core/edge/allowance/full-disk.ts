// Refuses new data while the disk of `waypost serve` is nearly full. SQLite needs free space even
// to delete a row or to open a database, so on a disk that is really full, nothing would work.
//
// The command watches the disk (cli/serve/disk-watch.ts), and reports to the Worker's wrapper
// (workers/self-hosted.ts).

import { isAccount, type Payer, splitAccount } from './payer.ts'
import { quotaError } from './quota.ts'

/** A report has this in place of a client's address, which no client can choose. */
export const DISK_REPORTER = 'disk-watch'

export interface Disk {
  isDiskNearlyFull(): boolean
}

/** Writes that add no bytes go on, as do those that delete a document or end someone's access. */
export function findDiskRefusal(
  disk: Disk,
  payer: Payer,
  cost: { readonly bytes: number },
): Error | undefined {
  const mayUseReserve = isAccount(payer) && splitAccount(payer).purpose === 'recovery'
  const isRefused = disk.isDiskNearlyFull() && cost.bytes > 0 && !mayUseReserve

  return isRefused ? quotaError("the edge's disk is nearly full") : undefined
}

/**
 * The name of the global flag that holds the newest report. It is global, because the wrapper that
 * receives the reports (workers/self-hosted.ts) is bundled apart from the edge. Under
 * `waypost serve`, the Worker and all of its objects share one isolate.
 */
export const DISK_NEARLY_FULL = Symbol.for('waypost.isDiskNearlyFull')
