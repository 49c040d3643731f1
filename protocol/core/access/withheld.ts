// How the edge's reason begins if a known user has not been granted a room or a document. An
// invalid token or an ended session has the same code, `not-allowed`. A client reads these
// words to tell the two apart, because a socket's close frame has no room for another field.

export const WITHHELD = {
  room: 'the user may not join',
  document: 'the user may not open this document',
} as const
