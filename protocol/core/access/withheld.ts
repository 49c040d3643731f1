// How the edge's reason begins if the application has decided against a user. A missing or invalid
// token has the same code, `not-allowed`, but says nothing about the user. A client reads these
// words to tell the two apart, because a socket's close frame has no room for another field.

export const WITHHELD = {
  room: 'the user may not join',
  document: 'the user may not open this document',
  byHook: 'the application refused this user',
} as const
