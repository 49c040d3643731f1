// The chunk that moves the user's documents during `replaceIdentity()`.

export { moveDocuments } from '../features/documents/list/replacement.ts'
