create table if not exists orders (id bigserial primary key, placed timestamptz not null default now());
