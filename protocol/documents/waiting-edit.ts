// An edit that a writer holds until it sees the edit in the document's log. append-schedule.ts
// decides when the writer appends it.

export interface WaitingEdit {
  readonly update: Uint8Array
  /** When the edit was relayed to the other clients. Undefined if they have not seen it. */
  readonly sentLiveAtMs?: number | undefined
  /**
   * Set while we leave another writer's edit to its author. If it is still missing from the log at
   * this time, we *adopt* it, which means that we append it ourselves.
   */
  adoptAtMs?: number | undefined
}

/** True for the writer's own edits, and for those that it has adopted. */
export function isInNextEntry({ adoptAtMs }: WaitingEdit): boolean {
  return adoptAtMs === undefined
}

/** Takes the other writers' edits that are due by this time into our next entry. */
export function takeOverEdits(edits: Iterable<WaitingEdit>, dueByMs: number): { bytes: number } {
  let bytes = 0
  for (const edit of edits) {
    if (edit.adoptAtMs !== undefined && edit.adoptAtMs <= dueByMs) {
      edit.adoptAtMs = undefined
      bytes += edit.update.length
    }
  }

  return { bytes }
}
