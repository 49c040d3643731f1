// The chunk that moves the user's documents during `replaceIdentity()`.

export { moveDocuments } from './documents/list/replacement.ts'
