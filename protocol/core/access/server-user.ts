// The name under which the application's server appears among the users.

/**
 * The `userId` of your server, in messages from `backend.send()` and in lists of members. No token
 * and no `authorize` hook can give it to a user.
 *
 * @example
 * dm.on('message', (text, { from }) => from.userId === SERVER_USER_ID && show(text))
 */
export const SERVER_USER_ID = 'waypost:server'
