import { createBackend } from 'waypost/server'

export const backend = createBackend(process.env, { edge: process.env.NEXT_PUBLIC_EDGE })
