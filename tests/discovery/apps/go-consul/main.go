// A provider with an HTTP check, and a caller with the library's watch.
package main

import (
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/api/watch"
)

var (
	host    = os.Getenv("HOST")
	address = net.JoinHostPort(host, os.Getenv("PORT"))
	service = os.Getenv("SERVICE")
)

func main() {
	client, err := api.NewClient(api.DefaultConfig())
	check(err)
	listener, err := net.Listen("tcp", address)
	check(err)
	go http.Serve(listener, nil)

	if os.Getenv("ROLE") == "provider" {
		provide(client.Agent())
	} else {
		call(client)
	}
}

func provide(agent *api.Agent) {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, host) })

	port, _ := strconv.Atoi(os.Getenv("PORT"))
	check(agent.ServiceRegister(&api.AgentServiceRegistration{
		ID:      address,
		Name:    service,
		Address: host,
		Port:    port,
		Meta:    map[string]string{"version": os.Getenv("VERSION")},
		Check:   &api.AgentServiceCheck{HTTP: "http://" + address + "/health", Interval: "5s"},
	}))
	<-stop
	check(agent.ServiceDeregister(address))
}

func call(client *api.Client) {
	var providers atomic.Value
	http.HandleFunc("/call", func(w http.ResponseWriter, _ *http.Request) {
		entries, _ := providers.Load().([]*api.ServiceEntry)
		response, err := http.Get(pick(entries))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer response.Body.Close()
		io.Copy(w, response.Body)
	})

	plan, err := watch.Parse(map[string]any{"type": "service", "service": service, "passingonly": true})
	check(err)
	plan.Handler = func(_ uint64, entries any) { providers.Store(entries) }
	check(plan.RunWithClientAndHclog(client, nil))
}

// The library has no load balancer. This one follows weights.
func pick(entries []*api.ServiceEntry) (url string) {
	total := 0
	for _, entry := range entries {
		total += entry.Service.Weights.Passing
		if rand.Intn(total) < entry.Service.Weights.Passing {
			url = "http://" + net.JoinHostPort(entry.Service.Address, strconv.Itoa(entry.Service.Port))
		}
	}
	return url
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
