// The chunk that enrols the client's user and checks the keys of others. No application can leave
// it out: it loads whenever a client has a login, a token or a persistent identity, or meets a
// user.

export { finishStartup } from './finish-startup.ts'
export { getUsers as open } from './users/index.ts'
