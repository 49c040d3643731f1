// Imitates an application's login handler, for simulated clients that use the option `auth`.

import type { Device, TabOptions } from './team.ts'

/** Returns the options with which `device.open()` logs in as the device's user. */
export function withLogin(device: Device): TabOptions {
  const { team, userId } = device

  const auth = async ({ body }: RequestInit) => {
    if (!device.isOnline) {
      throw new TypeError('Failed to fetch')
    }

    if (JSON.parse(body as string).action.startsWith('sign-out')) {
      return new Response(null, { status: 204 })
    }

    const [token, secret] = [await team.token({ userId }), await team.secret(userId)]
    const grant = {
      network: 'default',
      userId,
      token,
      secret,
      issuesSecrets: true,
      loggedInAtMs: 1,
    }

    // The body of a real Response would be read outside virtual time.
    return Object.assign(new Response(), { text: async () => JSON.stringify(grant) })
  }

  return { auth, identity: undefined, token: undefined }
}
