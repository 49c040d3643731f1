// The app's own database, for its accounts and its search index.
import { DatabaseSync } from 'node:sqlite'

// Next.js opens it from several processes at once, so each has to wait for the others' locks.
export const database = new DatabaseSync('app.sqlite', { timeout: 5_000 })
