// Collects the pages of *snapshots*, with which a peer or the edge catches up when the decisions
// that it missed have been pruned (see history.ts). Nothing takes effect until the last page has
// arrived, and the result has the digest that a quorum has signed.
//
// Each sender has a download of its own, so that a hostile one cannot spoil another's. The sender
// may make further decisions meanwhile. They have higher numbers, so later pages include them.

import { Epoch } from './epoch.ts'
import { certificateBytes, type History } from './history.ts'
import type { Ledger } from './ledger.ts'
import { type Certificate, EDGE, type SnapshotPage, type SyncRequest } from './types.ts'

interface Download {
  /** The id of our own list of members when the download began, on which its checks rest. */
  readonly firstEpochId: string
  /** The number from which the next page must continue. */
  nextNumber: number
  /** The members who must have signed the first decision of that page. */
  epoch: Epoch
  /** In order, without those that a later one for the same key has replaced. */
  readonly decisions: Map<string | number, Certificate>
  bytes: number
}

export type PageOutcome =
  /** The page does not continue from where we are, or we have no room for it. */
  | { readonly kind: 'ignored' }
  | { readonly kind: 'incomplete' }
  /** The snapshot is not the state that its last decision certifies. */
  | { readonly kind: 'refused' }
  /** Appending these decisions brings the history up to date. */
  | { readonly kind: 'complete'; readonly decisions: readonly Certificate[] }

export class Snapshots {
  readonly #ledger: Ledger
  readonly #history: History
  readonly #bytesMax: number
  readonly #downloads = new Map<string, Download>()

  /** `bytesMax` limits all unfinished downloads together. */
  constructor(history: History, bytesMax: number) {
    this.#ledger = history.ledger
    this.#history = history
    this.#bytesMax = bytesMax
  }

  /** Returns the request for whatever we need next from this sender. */
  nextRequest(sender: string): SyncRequest {
    const download = this.#downloads.get(sender)
    const { nextNumber } = download ?? this.#ledger

    return { kind: 'sync', number: nextNumber, continuesSnapshot: download !== undefined }
  }

  /**
   * Returns the members against whom the host must verify a page that begins at this number, or
   * undefined if we have no use for that page.
   */
  findEpoch(sender: string, number: number): Epoch | undefined {
    const { nextNumber, epoch } = this.#downloads.get(sender) ?? this.#ledger
    return number === nextNumber ? epoch : undefined
  }

  /** The host has verified the page's signatures. */
  receive(sender: string, page: SnapshotPage): PageOutcome {
    const epoch = this.findEpoch(sender, page.number)
    if (epoch === undefined) {
      return { kind: 'ignored' }
    }

    const download = this.#downloads.get(sender) ?? {
      firstEpochId: epoch.id,
      nextNumber: page.number,
      epoch,
      decisions: new Map(),
      bytes: 0,
    }
    this.#downloads.delete(sender)

    if (!isInOrder(page)) {
      return { kind: 'refused' }
    }

    for (const certificate of page.decisions) {
      addDecision(download, certificate)
    }

    if (page.isLast) {
      return this.#finish(download)
    }

    this.#downloads.set(sender, download)
    this.#enforceLimit()
    return { kind: this.#downloads.has(sender) ? 'incomplete' : 'ignored' }
  }

  cancel(sender: string): void {
    this.#downloads.delete(sender)
  }

  /**
   * Called after each decision, which may have taken us past some downloads. One that has changed
   * the members ends them all, or the former members could still finish theirs.
   */
  cancelOvertaken(): void {
    for (const [sender, { nextNumber, firstEpochId }] of this.#downloads) {
      if (nextNumber <= this.#ledger.nextNumber || firstEpochId !== this.#ledger.epoch.id) {
        this.#downloads.delete(sender)
      }
    }
  }

  /** Returns the decisions in the earlier pages from this sender. */
  listReceived(sender: string): readonly Certificate[] {
    return [...(this.#downloads.get(sender)?.decisions.values() ?? [])]
  }

  #finish(download: Download): PageOutcome {
    // We may have got some of these decisions elsewhere since the download began.
    const { nextNumber } = this.#ledger
    const missed = [...download.decisions.values()].filter(({ number }) => number >= nextNumber)
    const decisions = this.#history.checkState(missed)

    return decisions === undefined ? { kind: 'refused' } : { kind: 'complete', decisions }
  }

  /**
   * Cancels the largest downloads until the rest fit. Anyone can create identities, so the senders
   * who do not vote lose theirs first.
   */
  #enforceLimit(): void {
    const rank = (sender: string) =>
      Number(sender === EDGE || this.#ledger.epoch.isValidator(sender))
    const downloads = [...this.#downloads].sort(
      ([a, first], [b, second]) => rank(b) - rank(a) || first.bytes - second.bytes,
    )
    let totalBytes = 0

    for (const [sender, { bytes }] of downloads) {
      totalBytes += bytes
      if (totalBytes > this.#bytesMax) {
        this.#downloads.delete(sender)
      }
    }
  }
}

/** Returns true if the page has at least one decision, and their numbers rise from its own. */
function isInOrder({ number: first, decisions }: SnapshotPage): boolean {
  const followsPrevious = ({ phase, number }: Certificate, index: number) =>
    phase === 'commit' && number > (decisions[index - 1]?.number ?? first - 1)

  return decisions.length > 0 && decisions.every(followsPrevious)
}

function addDecision(download: Download, certificate: Certificate): void {
  const { number, proposal } = certificate
  const changesMembers = proposal.key === 'members'

  // A list of members replaces no earlier list, because proofs need them all.
  const slot = changesMembers ? number : proposal.key
  const replaced = download.decisions.get(slot)
  if (replaced !== undefined) {
    download.decisions.delete(slot)
    download.bytes -= certificateBytes(replaced)
  }

  download.decisions.set(slot, certificate)
  download.bytes += certificateBytes(certificate)
  download.nextNumber = number + 1

  if (changesMembers) {
    download.epoch = new Epoch(proposal)
  }
}
