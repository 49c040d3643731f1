// Sends JSON to a service that the operator has configured, such as a trace collector or a webhook.

/**
 * Resolves to whether the service accepted the body in time. Redirects are not followed, because
 * that would leak the headers.
 */
export async function postJson(
  url: string,
  body: object,
  timeoutMs: number,
  headers: object = {},
): Promise<boolean> {
  try {
    const response = await fetch(url, {
      method: 'POST',
      headers: { ...headers, 'Content-Type': 'application/json' },
      body: JSON.stringify(body),
      redirect: 'manual',
      signal: AbortSignal.timeout(timeoutMs),
    })

    await response.body?.cancel()
    return response.ok
  } catch {
    return false
  }
}
