// The browser's side of better-auth.
import { createAuthClient } from 'better-auth/react'

export const authClient = createAuthClient()
