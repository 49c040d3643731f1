// An edit that a writer holds until it sees the edit in the document's log. append-schedule.ts
// decides when the writer appends it.

/** The `dueAtMs` of the writer's own edits, and of the other writers' edits that it has adopted. */
export const IN_NEXT_ENTRY = 0
/** The `sharedAtMs` of an edit that no other writer can be expected to have. */
export const NOT_SHARED = 0

export interface WaitingEdit {
  readonly update: Uint8Array
  /** When the edit was sent or received as a live frame, or `NOT_SHARED`. */
  readonly sharedAtMs: number
  /** When to adopt another writer's edit by appending it ourselves, or `IN_NEXT_ENTRY`. */
  dueAtMs: number
}
