// The modules of workerd that only the simulated platform uses.

declare module 'node:async_hooks' {
  export class AsyncLocalStorage<Store> {
    run<Result>(store: Store, callback: () => Result): Result
    getStore(): Store | undefined
  }
}

declare module 'workerd:unsafe' {
  const unsafe: { evict(stub: object): Promise<void> }
  export default unsafe
}
