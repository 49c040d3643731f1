// Loads the client's cryptography when a server first adds a user to a remote edge.
//
// This is plain JavaScript because that code is checked against the DOM's types, whereas
// `waypost/server` must also pass with workerd's.

export async function publishUsers(edge, users) {
  const enrolment = await import('./member/users.ts')
  await enrolment.publishUsers(edge, users)
}
