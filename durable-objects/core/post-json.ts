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
  // `AbortSignal.timeout` cannot be cancelled, and its timer would keep the object from
  // hibernating.
  const timeout = new AbortController()
  const onTimeout = () => timeout.abort(new Error(`it did not answer within ${timeoutMs} ms`))
  const timer = setTimeout(onTimeout, timeoutMs)

  const response = await fetch(url, {
    method: 'POST',
    headers: { ...headers, 'Content-Type': 'application/json' },
    body: JSON.stringify(body),
    redirect: 'manual',
    signal: timeout.signal,
  }).finally(() => clearTimeout(timer))

  await response.body?.cancel()
  if (!response.ok) {
    throw new Error(`it answered with status ${response.status}`)
  }
}
