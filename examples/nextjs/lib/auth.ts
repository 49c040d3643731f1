// Accounts and sessions, with better-auth. Nothing here knows of Waypost.
import { type BetterAuthOptions, betterAuth } from 'better-auth'
import { headers } from 'next/headers'
import { database } from './database.ts'

export const authOptions = {
  database,
  emailAndPassword: { enabled: true },
} satisfies BetterAuthOptions

export const auth = betterAuth(authOptions)

/** Resolves to the current request's user and session, or to null if nobody is signed in. */
export const getLogin = async () => auth.api.getSession({ headers: await headers() })
