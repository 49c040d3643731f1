// Sends JSON to a service that the operator has configured, such as a trace collector or a webhook.

/**
 * Rejects unless the service accepts the body in time. Redirects are not followed, because that
 * would leak the headers.
 */
export async function postJson(
  url: string,
  body: object,
  timeoutMs: number,
  headers: object = {},
): Promise<void> {
  const response = await fetch(url, {
    method: 'POST',
    headers: { ...headers, 'Content-Type': 'application/json' },
    body: JSON.stringify(body),
    redirect: 'manual',
    signal: AbortSignal.timeout(timeoutMs),
  })

  await response.body?.cancel()
  if (!response.ok) {
    throw new Error(`it answered with status ${response.status}`)
  }
}
