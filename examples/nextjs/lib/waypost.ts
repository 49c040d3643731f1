// The server's access to the edge. It finds its secrets in the environment.
import { createBackend } from 'waypost/server'

export const backend = createBackend(process.env, { edge: process.env.NEXT_PUBLIC_EDGE })
