import { Controller, Get, Module, Query } from '@nestjs/common';
import { respond, writeLater } from './visit.js';

@Controller()
class VisitController {
  #writesAtShutdown = false;

  @Get('visit')
  get(@Query('action') action?: string) {
    if (action !== 'later') return respond(action);
    this.#writesAtShutdown = true;
    return {};
  }

  async onApplicationShutdown() {
    if (this.#writesAtShutdown) await writeLater();
  }
}

@Module({ controllers: [VisitController] })
// oxlint-disable-next-line typescript/no-extraneous-class -- NestJS requires it
export class AppModule {}
