// The routes with which better-auth signs users up, in and out.
import { toNextJsHandler } from 'better-auth/next-js'
import { auth } from '@/lib/auth.ts'

export const { GET, POST } = toNextJsHandler(auth)
