// What an upload costs of its payer's daily allowance, including the file's later deletion.

import { ACCOUNT_ROW, type Cost, plus } from '../../core/edge/allowance/account.ts'
import { chunkIndexes, sealedLength } from './limits.ts'

/**
 * The cost of an attachment apart from its chunks: its object and alarm, and its entries in the
 * index, in the backup catalog and in its document.
 */
export const NEW_FILE_COST: Cost = { rows: 20, bytes: 24_576 }

/**
 * Restoring a detached file writes its header, alarm and listing, and so does detaching it again.
 */
export const RESTORE_COST: Cost = { rows: 8, bytes: 0 }

/** A chunk is written once and deleted once. */
export function chunkCost(fileBytes: number, index: number): Cost {
  return { rows: 2, bytes: sealedLength(fileBytes, index) }
}

/** Returns what a whole file takes of an allowance. Each chunk is drawn from it separately. */
export function uploadCost(fileBytes: number): Cost {
  return chunkIndexes(fileBytes)
    .map((index) => plus(chunkCost(fileBytes, index), ACCOUNT_ROW))
    .reduce(plus, NEW_FILE_COST)
}
