// The name under which the application's server appears among the users.

/**
 * The `userId` of your server, in messages from `backend.send()` and in lists of members. No token
 * and no `authorize` hook can give it to a user.
 *
 * @example
 * dm.on('message', (text, { from }) => from.userId === SERVER_USER_ID && show(text))
 */
export const SERVER_USER_ID = 'waypost:server'

/** True for the application's server. This is the edge's word, so it must never hide a member. */
export function isServerUser(user: { readonly userId?: string | undefined } | undefined): boolean {
  return user?.userId === SERVER_USER_ID
}
