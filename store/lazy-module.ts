/**
 * A module that is imported on first use. An import reads files, and the virtual time of a test world does not wait for
 * that, so worlds provide the module in advance.
 */
export class LazyModule<Module> {
  readonly #load: () => Promise<Module>
  #module: Module | undefined

  constructor(load: () => Promise<Module>) {
    this.#load = load
  }

  async get(): Promise<Module> {
    return (this.#module ??= await this.#load())
  }

  provide(module: Module): void {
    this.#module = module
  }
}
