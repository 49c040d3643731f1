// The helper with which the simulated Cloudflare (platform.ts) wraps the runtime's own methods.

type Method = (...args: unknown[]) => unknown

/** Replaces a method of one object with a wrapper that receives the original method. */
export function intercept(
  target: object,
  name: string,
  around: (call: Method, ...args: never[]) => unknown,
) {
  const methods = target as Record<string, Method>
  const original = (methods[name] as Method).bind(target)
  methods[name] = (...args) => around(original, ...(args as never[]))
}
