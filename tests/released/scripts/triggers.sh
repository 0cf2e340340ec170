# A set-up script adds its trigger twice. Then a task fails outside the project, and one inside.
for _ in 1 2; do
  mesh trigger add event 'failures >= 1' --create 'Debug {title}' --name debugger
done
mesh create Ops --kind project --under /
for task in /Ops/Backup /shop/Login; do
  mesh create "${task##*/}" --under "${task%/*}" --set max_retries=0
  mesh claim $task --session bot
  mesh fail $task --reason 'No disk' --session bot
done
await 'command mesh list --kind task | grep "Debug Login"'
