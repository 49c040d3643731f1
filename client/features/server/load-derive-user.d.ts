// The types of load-derive-user.js.

export function loadDeriveUser(): Promise<{
  derivePublicIdentity(secret: string, network: string): Promise<{ id: string; keys: string }>
}>
