// The error of a Durable Object whose data was stored by a newer release. An error loses its class
// on the way to the Worker, which therefore recognizes it by its text.

/** This fits into the reason with which a socket is closed. */
export const NEWER_DATA_PROBLEM =
  'version-mismatch: a newer release of the edge has stored this data; deploy that release again'

/** `found` describes the stored format, for the edge's log. */
export const newerDataError = (found: string) => new Error(`${NEWER_DATA_PROBLEM} (${found})`)

export const isNewerDataError = (error: Error) => error.message.includes(NEWER_DATA_PROBLEM)
