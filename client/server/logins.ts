// The calls with which an application's server admits its users, and ends their logins. A *login*
// is a session of the application, identified by the time at which it began. The edge stores which
// logins have ended.

import { answerEdgeFailure, authorize } from './authorize.ts'
import {
  checkLoginTime,
  checkUserId,
  type LoginAccess,
  type ServerSecrets,
} from './login-access.ts'
import { signOutEverywhere, waitForLoginCutoff } from './sign-out-everywhere.ts'
import type { Transport } from './transport.ts'

/** The calls of a `Backend` that concern logins. */
export interface LoginCalls {
  /**
   * Answers the requests of `createClient({ auth })` with a token, and with the identity secret if
   * the device needs it. The status is 401 if `access` is undefined, or if the login has ended. It
   * is 429 if one login keeps asking more than twice a second.
   *
   * It is 503 while the edge is down, and 500 if the edge refuses this server, as it does if their
   * `TOKEN_SECRET` differs. The page is told the cause, which is also logged once a minute.
   *
   * @example
   * const handle = (request: Request) =>
   *   createBackend(env, { network: 'acme' }).authorize(request, { userId: user.id })
   */
  authorize(request: Request, access: LoginAccess | null | undefined): Promise<Response>
  /**
   * Resolves to true if the user has signed out of this login, removed its device, or signed out
   * everywhere. Call it where your other routes check the session.
   *
   * @example
   * const isValid = async (login: { userId: string; loggedInAt: Date }) =>
   *   !(await createBackend(env).hasLoginEnded(login))
   */
  hasLoginEnded(login: { readonly userId: string; readonly loggedInAt: Date }): Promise<boolean>
  /**
   * Ends all logins that the user has now, with their tokens and sockets. Call it after a change of
   * password, for example. It takes up to a second, so that a login that you begin afterwards is
   * later even if its `loggedInAt` has only whole seconds.
   *
   * Each call also lets the user write 1,500 rows for a recovery, even if all budgets are used up.
   * So limit how often a user can make your server call it.
   *
   * @throws {WaypostError} `unsupported` if you do not pass `loggedInAt` to `authorize`.
   * @example
   * await createBackend(env).signOutEverywhere('ada')
   */
  signOutEverywhere(userId: string): Promise<void>
  /**
   * Ends the user's tokens and sockets. Pages that are still logged in get a new token by
   * themselves, so call it after you have changed what `authorize` grants this user.
   *
   * @example
   * await createBackend(env).revoke('ada')
   */
  revoke(userId: string): Promise<void>
  /**
   * Ends the user's logins, tokens and sockets, and erases their devices, waiting mail, push
   * subscriptions, list of documents and entry in the directory. Make your login handler refuse the
   * user first, because a new login adds them again. If the call rejects, repeat it.
   *
   * Documents, attachments, backups and whatever is on devices are not erased. The edge also keeps
   * the user's id and peer ids, so that it can refuse their old tokens and keys.
   *
   * @example
   * await createBackend(env).eraseUser('eve')
   */
  eraseUser(userId: string): Promise<void>
}

export function loginCalls(transport: Transport, secrets: ServerSecrets): LoginCalls {
  return {
    authorize: (request, access) =>
      authorize(transport, secrets, request, access).catch(answerEdgeFailure),

    async hasLoginEnded({ userId, loggedInAt }) {
      checkUserId('hasLoginEnded', userId)
      checkLoginTime('hasLoginEnded', loggedInAt)

      const login = { userId, loggedInAtMs: loggedInAt.getTime() }
      const { hasEnded } = await transport.callRoute<{ hasEnded: boolean }>('check-login', login)
      return hasEnded
    },

    async signOutEverywhere(userId) {
      checkUserId('signOutEverywhere', userId)
      await signOutEverywhere(transport, userId, { isByServer: true })
    },

    async revoke(userId) {
      checkUserId('revoke', userId)
      await transport.callRoute('revoke', { userId, nowMs: Date.now() })
    },

    async eraseUser(userId) {
      checkUserId('eraseUser', userId)
      await transport.callRoute('erase-user', { userId, ...(await waitForLoginCutoff()) })
    },
  }
}
