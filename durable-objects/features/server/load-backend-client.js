// Loads the client that runs in the backend's object. The build makes it a module of its own, so
// that only an isolate which gets a job has to compile it.
//
// This is the one import from client/ in this layer. It is plain JavaScript because the client is
// checked against the DOM's types, and this layer against workerd's, which cannot be mixed.

export async function loadBackendClient(host) {
  const { BackendClient } = await import('../../../client/features/server/member/backend-client.ts')
  return new BackendClient(host)
}
